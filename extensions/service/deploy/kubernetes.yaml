# A service's cluster. Replace `orders` with the name of your binary, and set the image, the memory
# and the disk space. The page "Deployment" of quorate's manual has the procedures.
#
# Create the secrets first:
#   orders credentials secrets
#   kubectl create secret generic orders --from-file=secrets

# The members' addresses: the pod orders-0 is reached as orders-0.orders.
apiVersion: v1
kind: Service
metadata:
  name: orders
spec:
  clusterIP: None
  publishNotReadyAddresses: true # the pods must find each other before any of them is ready
  selector:
    app: orders
  ports:
    - {name: members, port: 7000}
    - {name: gossip, port: 7000, protocol: UDP}
---
# The clients' address: the pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: orders-clients
spec:
  selector:
    app: orders
  ports:
    - {name: clients, port: 6400}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: orders
spec:
  serviceName: orders
  replicas: 3 # at least VOTERS; further pods are standbys
  podManagementPolicy: Parallel # no pod becomes ready alone
  selector:
    matchLabels:
      app: orders
  template:
    metadata:
      labels:
        app: orders
    spec:
      terminationGracePeriodSeconds: 60 # to pass on the vote and the leadership, and to complete requests
      enableServiceLinks: false
      automountServiceAccountToken: false
      affinity:
        podAntiAffinity: # each pod on its own machine
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app: orders
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000 # may write to the volume, and read the secrets
        fsGroupChangePolicy: OnRootMismatch # keeps the modes of the log's files
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: orders
          image: registry.example.com/orders:1.0.0
          args:
            - serve
            - --data=/data/orders
            # The last seed stands for all pods, so no empty cluster forms beside a pod that has data.
            - --seeds=orders-0.orders:7000,orders-1.orders:7000,orders-2.orders:7000,orders:7000
            - --expect=$(VOTERS)
            - --voters=$(VOTERS)
            - --leave-on-stop
            - --rejoin-if-empty
            - --peer-listen=[::]:7000
            - --peer-advertise=$(POD_NAME).orders:7000
            - --client-listen=[::]:6400
            - --http=[::]:8080 # other machines get only the probes and the metrics
            - --secret-file=/etc/orders/member.secret
            - --client-read-secret-file=/etc/orders/read.secret
            - --client-secret-file=/etc/orders/client.secret
            - --client-admin-secret-file=/etc/orders/admin.secret
          env:
            - name: VOTERS # 3, 5 or 7
              value: "3"
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: QUORATE_SECRET_FILE # for `kubectl exec orders-0 -- orders status`
              value: /etc/orders/admin.secret
          ports:
            - {name: clients, containerPort: 6400}
            - {name: members, containerPort: 7000}
            - {name: gossip, containerPort: 7000, protocol: UDP}
            - {name: http, containerPort: 8080}
          livenessProbe: # passes from the start of the process, and needs no other pod
            httpGet: {path: /health, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe: # the node has caught up, and serves linearizable reads
            httpGet: {path: /ready, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 3
          resources:
            requests:
              cpu: "1" # no limit: a throttled leader loses its leadership
              memory: 2Gi
            limits:
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /etc/orders, readOnly: true}
      volumes:
        - name: secrets
          secret: {secretName: orders, defaultMode: 288} # 0440
  volumeClaimTemplates: # never use emptyDir
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi
---
# The draining of machines stops one pod at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: orders
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: orders
