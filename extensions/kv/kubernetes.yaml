# Three members of quorate-kv, for Kubernetes 1.28 or newer. Adapt the image, the memory and the disk space.
# README.md gives the reasons, and the steps to update, add and replace members.
# No real Kubernetes has run this file.
#
# Create the passwords first: that of clients, that of operators, and the secret that the members share.
#   quorate-kv credentials secrets
#   kubectl create secret generic kv --from-literal=password=$(cat secrets/client.secret) \
#     --from-literal=adminpass=$(cat secrets/admin.secret) --from-literal=members=$(cat secrets/member.secret)

# The members' addresses: the pod kv-1 is reached as kv-1.kv.
apiVersion: v1
kind: Service
metadata:
  name: kv
spec:
  clusterIP: None
  publishNotReadyAddresses: true # the members must find each other before any of them is ready
  selector:
    app: kv
  ports:
    - name: peers
      port: 7000
---
# The clients' address: members that are ready.
apiVersion: v1
kind: Service
metadata:
  name: kv-clients
spec:
  selector:
    app: kv
  ports:
    - name: redis
      port: 6379
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kv
spec:
  serviceName: kv
  replicas: 3
  ordinals:
    start: 1 # pods kv-1 to kv-3 are the nodes 1 to 3
  podManagementPolicy: Parallel # a new cluster needs all its members to become ready
  selector:
    matchLabels:
      app: kv
  template:
    metadata:
      labels:
        app: kv
    spec:
      terminationGracePeriodSeconds: 30 # a member needs a few seconds to transfer leadership and close its log; with --seeds, up to 10 s more
      affinity:
        podAntiAffinity: # each member on a machine of its own
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app: kv
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000 # may write to the volume
      containers:
        - name: kv
          image: registry.example.com/quorate-kv:0.1.4
          command: [quorate-kv]
          args:
            - node
            - --engine=raft
            - --cluster=kv
            - --id=$(NODE_ID)
            - --data=/data/kv
            - --listen=[::]:6379
            - --peer-listen=[::]:7000
            - --http=[::]:8080
            - --client-listen=127.0.0.1:6400 # for backups, through `kubectl port-forward`
            - --client-admin-secret-file=/etc/kv/adminpass
            - --requirepass-file=/etc/kv/password
            - --adminpass-file=/etc/kv/adminpass
            - --plaintext-passwords # the NetworkPolicy below confines them; for TLS, see --tls-listen and --https
            - --secret-file=/etc/kv/members
            - --peer=1=kv-1.kv:7000,2=kv-2.kv:7000,3=kv-3.kv:7000
          env:
            - name: NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: REDISCLI_AUTH # for `kubectl exec kv-1 -- quorate-kv admin --endpoint 6379 status`
              valueFrom:
                secretKeyRef: {name: kv, key: adminpass}
          ports:
            - name: redis
              containerPort: 6379
            - name: peers
              containerPort: 7000
            - name: http
              containerPort: 8080
          startupProbe: # reading a long log may take a while
            httpGet: {path: /health, port: http}
            periodSeconds: 5
            failureThreshold: 120
          livenessProbe: # the node runs; this needs no other member
            httpGet: {path: /health, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe: # it answers linearizable reads
            httpGet: {path: /ready, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests:
              cpu: "1" # no limit: a throttled leader loses its leadership
              memory: 2Gi
            limits:
              memory: 2Gi
          volumeMounts:
            - name: data
              mountPath: /data
            - name: secrets
              mountPath: /etc/kv
              readOnly: true
      volumes:
        - name: secrets
          secret: {secretName: kv, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi
---
# Drains of machines stop one member at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kv
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: kv
---
# Keeps others away from the ports, which ask for passwords but encrypt nothing.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: kv
spec:
  podSelector:
    matchLabels:
      app: kv
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app: kv
      ports:
        - port: 7000
        - {port: 7000, protocol: UDP} # for --seeds
    - from:
        - podSelector:
            matchLabels:
              kv-client: "true"
      ports:
        - port: 6379
    - from:
        - podSelector:
            matchLabels:
              kv-monitor: "true" # Prometheus, for example
      ports:
        - port: 8080
