# An application with its own `respraft proxy`, in addition to the nodes of compose.yaml. Create the secrets as
# described there. Then watch it count while you kill any one node:
#
#   docker compose -f conf/compose.yaml -f conf/compose-proxy.yaml up --build
#   docker compose -f conf/compose.yaml kill node-1
#
# The proxy listens only on loopback, so the application shares its network namespace. Publish the ports of the
# application under `proxy`. Other containers also reach it by that name. When the container of the proxy restarts,
# it gets a new namespace: then restart the application, too. `docker compose restart proxy` does both.

services:
  proxy:
    image: respraft
    pull_policy: never
    # Only because node-1 builds the image.
    depends_on: [node-1]
    # It needs the names of all nodes, because these announce the ports that they publish on the host.
    command: proxy --port 6379 --http-listen 6579 node-1:7001 node-2:7001 node-3:7001
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    ulimits:
      nofile: 65536

  # Replace the image and the command. Your application uses redis://:PASSWORD@localhost.
  application:
    image: redis:7.2
    command: [sh, -c, "REDISCLI_AUTH=$$(cat /run/secrets/client_password) exec redis-cli -p 6379 -r -1 -i 1 incr count"]
    init: true
    tty: true
    secrets: [client_password]
    network_mode: service:proxy
    depends_on:
      proxy: {condition: service_healthy, restart: true}
    restart: unless-stopped
