# An application with its own `respraft proxy`, in addition to the nodes of compose.yaml. compose.sh uses both files.
# Watch it count while you kill any one node:
#
#   sh conf/compose.sh up
#   sh conf/compose.sh kill node-1
#
# The application reaches the proxy through a Unix socket in a volume. So they can start in any order, as they do after
# a reboot, and each can restart alone. Only containers that mount the volume can connect, and they need the password.
#
# If your client cannot use a Unix socket, add `--port 6379` to the proxy and `network_mode: service:proxy` to the
# application, which then uses localhost. Publish its ports under `proxy`. You must then restart the application after
# each restart of the proxy, and run `up -d` at each boot, because Docker may start it too early and does not try again.

services:
  proxy:
    image: respraft
    pull_policy: never
    # It needs the names of all nodes, because these announce the ports that they publish on the host.
    command: >-
      proxy --unixsocket /run/respraft/proxy.sock --unixsocketperm 666 --http-listen 6579
      node-1:7001 node-2:7001 node-3:7001
    volumes: ["proxy:/run/respraft"]
    restart: unless-stopped
    stop_grace_period: 10s  # Without it, podman 4.3 kills the proxy before it has delivered its replies.
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

  # Replace the image and the command. Your application uses unix://:PASSWORD@/run/respraft/proxy.sock.
  application:
    image: redis:7.2
    command:
      - sh
      - -c
      - |
        export REDISCLI_AUTH=$$(cat /run/secrets/client_password)
        while true; do redis-cli -s /run/respraft/proxy.sock -r -1 -i 1 incr count; sleep 1; done
    init: true
    tty: true
    secrets: [client_password]
    volumes: ["proxy:/run/respraft:ro"]
    depends_on:
      proxy: {condition: service_healthy}
    restart: unless-stopped

volumes:
  proxy:
