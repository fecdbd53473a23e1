# A three-node cluster in the `default` namespace, for Kubernetes 1.28 or later. Push the image to your registry and set
# `image` below. Then create the secrets and apply this file:
#
#   curfew secret new --out cluster.secret
#   kubectl create secret generic curfew-cluster --from-file=cluster.secret
#   kubectl create secret tls curfew-tls --cert=server.pem --key=server.key
#   kubectl apply -f kubernetes.yaml
#
# The nodes form a cluster automatically. curfew-1 holds the root API key, so run commands there:
#
#   kubectl exec curfew-1 -- curfew cluster status
#
# Clients use https://curfew.default.svc. Redis clients connect with TLS through the Sentinels at
# curfew-N.curfew-nodes.default.svc:7407. Clients that don't support Sentinel can use rediss://curfew.default.svc:7406.
#
# The certificate must be valid for curfew.default.svc and *.curfew-nodes.default.svc. If you use a different namespace,
# change these names both here and in the certificate.
#
# If a pod loses its volume, it waits with an empty one until you admit it from another pod. For example, for curfew-3:
#
#   kubectl exec curfew-1 -- curfew cluster admit 3
#
# If that pod was curfew-1, the root API key is lost too. First create a new key on another pod, and then use that pod:
#
#   kubectl exec curfew-2 -- curfew api-keys reset-root --data-dir /data/curfew-data
#
# Prometheus scrapes each node at https://curfew-N.curfew-nodes.default.svc:7401/metrics and needs an API key:
#
#   kubectl exec curfew-1 -- curfew api-keys create prometheus --scope admin:read
#
#   - job_name: curfew
#     scrape_interval: 5s
#     scheme: https
#     authorization: {credentials_file: /etc/prometheus/curfew.key}
#     tls_config: {ca_file: /etc/prometheus/ca.pem, server_name: curfew.default.svc}
#     dns_sd_configs: [{names: [_admin._tcp.curfew-nodes.default.svc.cluster.local]}]

apiVersion: v1
kind: ConfigMap
metadata:
  name: curfew
data:
  curfew.toml: |
    [cluster]
    issuer = "https://curfew.default.svc"
    secret_file = "/run/secrets/cluster/cluster.secret"
    peers = [
        { id = 1, peer = "curfew-1.curfew-nodes:7402", api = "curfew-1.curfew-nodes:7400" },
        { id = 2, peer = "curfew-2.curfew-nodes:7402", api = "curfew-2.curfew-nodes:7400" },
        { id = 3, peer = "curfew-3.curfew-nodes:7402", api = "curfew-3.curfew-nodes:7400" },
    ]

    # A stopping pod continues to serve requests until all clients have learned that it is not ready.
    [node]
    shutdown_delay_seconds = 10

    [api]
    listen = "0.0.0.0:7400"
    certificate_file = "/run/secrets/tls/tls.crt"
    private_key_file = "/run/secrets/tls/tls.key"

    # For Prometheus. Every request needs an API key.
    [admin]
    listen = "0.0.0.0:7401"
    certificate_file = "/run/secrets/tls/tls.crt"
    private_key_file = "/run/secrets/tls/tls.key"

    [redis]
    listen = "0.0.0.0:7406"
    certificate_file = "/run/secrets/tls/tls.crt"
    private_key_file = "/run/secrets/tls/tls.key"

    # Uses the certificate from [redis].
    [sentinel]
    listen = "0.0.0.0:7407"
---
# The Service for clients, which routes to the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: curfew
spec:
  selector: { app: curfew }
  ports: [{ name: api, port: 443, targetPort: api }, { name: redis, port: 7406, targetPort: redis }]
---
# A DNS name for each node, used by other nodes, Prometheus, and Sentinel clients. The nodes must be able to find each
# other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: curfew-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: curfew }
  ports:
    - { name: peer, port: 7402 }
    - { name: admin, port: 7401 }
    - { name: redis, port: 7406 }
    - { name: sentinel, port: 7407 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: curfew
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: curfew }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: curfew
spec:
  replicas: 3
  serviceName: curfew-nodes
  # The first pod is curfew-1 because node IDs start at 1.
  ordinals: { start: 1 }
  # A node is ready only after all three have formed the cluster. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: curfew }
  template:
    metadata:
      labels: { app: curfew }
    spec:
      automountServiceAccountToken: false
      # Covers shutdown_delay_seconds plus up to 10 seconds to stop.
      terminationGracePeriodSeconds: 30
      # With this fsGroup, the node can read the secrets, and no other user can.
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: curfew }
      containers:
        - name: curfew
          image: registry.example.org/curfew:0.4.0
          args: [serve, --config, /etc/curfew/curfew.toml]
          env:
            - name: CURFEW__NODE__ID
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
            - name: POD
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - { name: CURFEW__REDIS__ADVERTISE, value: "$(POD).curfew-nodes.default.svc:7406" }
            - { name: CURFEW__SENTINEL__ADVERTISE, value: "$(POD).curfew-nodes.default.svc:7407" }
          ports:
            - { name: api, containerPort: 7400 }
            - { name: admin, containerPort: 7401 }
            - { name: peer, containerPort: 7402 }
            - { name: redis, containerPort: 7406 }
            - { name: sentinel, containerPort: 7407 }
          livenessProbe:
            httpGet: { path: /livez, port: api, scheme: HTTPS }
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /readyz, port: api, scheme: HTTPS }
            periodSeconds: 2
          resources:
            requests: { cpu: 100m, memory: 256Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: settings, mountPath: /etc/curfew }
            - { name: cluster-secret, mountPath: /run/secrets/cluster }
            - { name: tls, mountPath: /run/secrets/tls }
      volumes:
        - name: settings
          configMap: { name: curfew }
        - name: cluster-secret
          secret: { secretName: curfew-cluster, defaultMode: 0400 }
        - name: tls
          secret: { secretName: curfew-tls, defaultMode: 0400 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
