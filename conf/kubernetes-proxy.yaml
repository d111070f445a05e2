# An application with `respraft proxy` as its sidecar, for the nodes of kubernetes.yaml in the same namespace.
# It needs Kubernetes 1.29 or later. Set the proxy's `image`, and watch it count while you delete any one node:
#
#   kubectl apply -f conf/kubernetes-proxy.yaml
#   kubectl logs --follow deployment/application
#   kubectl delete pod respraft-0
#
# Copy `initContainers` into your own pods. They then use redis://:PASSWORD@localhost.
# From another namespace, name each node as respraft-0.respraft-nodes.NAMESPACE:7001.

apiVersion: apps/v1
kind: Deployment
metadata:
  name: application
spec:
  replicas: 1
  selector:
    matchLabels: {app: application}
  template:
    metadata:
      labels: {app: application}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "6579"
    spec:
      initContainers:
        - name: respraft-proxy
          image: "respraft"
          # This makes it a sidecar: it starts before the application, and stops after it.
          restartPolicy: Always
          # The pods, and not the Service `respraft`: the proxy chooses the node itself.
          args:
            - proxy
            - --port=6379
            - --http-listen=*:6579
            - --buffer-bytes-max=256mb
            - respraft-0.respraft-nodes:7001
            - respraft-1.respraft-nodes:7001
            - respraft-2.respraft-nodes:7001
          ports:
            - {name: proxy-http, containerPort: 6579}
          # /livez and not /readyz, because a restart would close the connections that wait for a node. There is no
          # readiness probe, which would take all pods of the application out of their Service at once.
          startupProbe:
            httpGet: {path: /livez, port: proxy-http}
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /livez, port: proxy-http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Keep the limit well above --buffer-bytes-max.
          resources:
            limits:
              memory: 768Mi
            requests:
              cpu: 100m
              memory: 64Mi
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
      containers:
        - name: application
          image: redis:7.2
          command: [sh, -c, "trap exit TERM; redis-cli -p 6379 -r -1 -i 1 incr count & wait"]
          tty: true
          env:
            - name: REDISCLI_AUTH
              valueFrom:
                secretKeyRef: {name: respraft, key: client_password}
