# Generated from the Helm chart by `scripts/test deployments --update`.
#
# A three-node cluster in the `default` namespace, for Kubernetes 1.28 or later. Push the image to your registry and set
# `image` below. Then create the secrets and apply this file:
#
#   curfew secret new --out cluster.secret
#   curfew secret new --out root.key
#   kubectl create secret generic curfew-cluster --from-file=cluster.secret --from-file=root.key
#   kubectl create secret tls curfew-tls --cert=server.pem --key=server.key
#   kubectl apply -f kubernetes.yaml
#
# The certificate must be valid for curfew.default.svc and *.curfew-nodes.default.svc.
# Add curfew, curfew.default, and curfew.default.svc.cluster.local so that clients can use any name of the Service. For
# a different namespace, replace `default` in these names, both in this file and in the certificate.
#
# Prometheus needs an API key with the admin:read scope, and this scrape configuration:
#
#   - job_name: curfew
#     scrape_interval: 5s
#     scheme: https
#     authorization: {credentials_file: /etc/prometheus/curfew.key}
#     tls_config: {ca_file: /etc/prometheus/ca.pem, server_name: curfew.default.svc}
#     dns_sd_configs: [{names: [_admin._tcp.curfew-nodes.default.svc.cluster.local]}]
#
# To scale the cluster, change both `replicas` and `voters`.
#
# See docs/run/containers.md for the next steps.

apiVersion: v1
kind: ConfigMap
metadata:
  name: curfew
data:
  curfew.toml: |
    [admin]
    certificate_file = "/run/secrets/tls/tls.crt"
    listen = "0.0.0.0:7401"
    private_key_file = "/run/secrets/tls/tls.key"

    [api]
    certificate_file = "/run/secrets/tls/tls.crt"
    listen = "0.0.0.0:7400"
    private_key_file = "/run/secrets/tls/tls.key"

    [cluster]
    issuer = "https://curfew.default.svc"
    join = ["curfew-nodes.default.svc:7402"]
    peers = [
        { id = 1, peer = "curfew-1.curfew-nodes.default.svc:7402", api = "curfew-1.curfew-nodes.default.svc:7400" },
        { id = 2, peer = "curfew-2.curfew-nodes.default.svc:7402", api = "curfew-2.curfew-nodes.default.svc:7400" },
        { id = 3, peer = "curfew-3.curfew-nodes.default.svc:7402", api = "curfew-3.curfew-nodes.default.svc:7400" },
    ]
    secret_file = "/run/secrets/cluster/cluster.secret"
    voters_file = "/run/curfew/voters"

    [node]
    shutdown_delay_seconds = 10
    supervised = true

    [peer]
    listen = "0.0.0.0:7402"

    [redis]
    certificate_file = "/run/secrets/tls/tls.crt"
    listen = "0.0.0.0:7406"
    private_key_file = "/run/secrets/tls/tls.key"

    [sentinel]
    listen = "0.0.0.0:7407"
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: curfew
  labels:
    app: curfew
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: curfew
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: curfew-voters
  labels:
    app: curfew
data:
  voters: '3'
---
apiVersion: v1
kind: Service
metadata:
  name: curfew
  labels:
    app: curfew
spec:
  type: ClusterIP
  selector:
    app: curfew
  ports:
  - name: api
    port: 443
    targetPort: api
  - name: redis
    port: 7406
    targetPort: redis
---
apiVersion: v1
kind: Service
metadata:
  name: curfew-nodes
  labels:
    app: curfew
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app: curfew
  ports:
  - name: api
    port: 7400
  - name: admin
    port: 7401
  - name: peer
    port: 7402
  - name: redis
    port: 7406
  - name: sentinel
    port: 7407
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: curfew
  labels:
    app: curfew
spec:
  replicas: 3
  serviceName: curfew-nodes
  ordinals:
    start: 1
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app: curfew
  template:
    metadata:
      labels:
        app: curfew
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 1000
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 630
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app: curfew
        maxSkew: 1
        nodeTaintsPolicy: Honor
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: DoNotSchedule
      - labelSelector:
          matchLabels:
            app: curfew
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      containers:
      - name: curfew
        image: registry.example.org/curfew:0.8.0
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        args:
        - serve
        env:
        - name: POD
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: POD_INDEX
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
        - name: POD_HOST
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        - name: POD_ZONE
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['topology.kubernetes.io/zone']
        - name: CURFEW__API__ADVERTISE
          value: $(POD).curfew-nodes.default.svc:7400
        - name: CURFEW__NODE__HOST
          value: '"$(POD_HOST)"'
        - name: CURFEW__NODE__ID
          value: $(POD_INDEX)
        - name: CURFEW__NODE__ZONE
          value: '"$(POD_ZONE)"'
        - name: CURFEW__PEER__ADVERTISE
          value: $(POD).curfew-nodes.default.svc:7402
        - name: CURFEW__REDIS__ADVERTISE
          value: $(POD).curfew-nodes.default.svc:7406
        - name: CURFEW__SENTINEL__ADVERTISE
          value: $(POD).curfew-nodes.default.svc:7407
        - name: CURFEW_CONFIG
          value: /etc/curfew/curfew.toml
        - name: CURFEW_ROOT_KEY
          valueFrom:
            secretKeyRef:
              name: curfew-cluster
              key: root.key
              optional: true
        ports:
        - name: api
          containerPort: 7400
        - name: admin
          containerPort: 7401
        - name: peer
          containerPort: 7402
        - name: redis
          containerPort: 7406
        - name: sentinel
          containerPort: 7407
        startupProbe:
          httpGet:
            path: /livez
            port: api
            scheme: HTTPS
          periodSeconds: 2
          failureThreshold: 1000000
        livenessProbe:
          httpGet:
            path: /livez
            port: api
            scheme: HTTPS
          timeoutSeconds: 5
        readinessProbe:
          httpGet:
            path: /readyz
            port: api
            scheme: HTTPS
          periodSeconds: 2
        resources:
          requests:
            cpu: 100m
            memory: 1Gi
        volumeMounts:
        - name: data
          mountPath: /data
        - name: keys
          mountPath: /run/secrets/cluster
        - name: voters
          mountPath: /run/curfew
        - name: tls
          mountPath: /run/secrets/tls
        - name: settings
          mountPath: /etc/curfew
      volumes:
      - name: voters
        configMap:
          name: curfew-voters
      - name: keys
        secret:
          secretName: curfew-cluster
          defaultMode: 256
      - name: tls
        secret:
          secretName: curfew-tls
          defaultMode: 256
      - name: settings
        configMap:
          name: curfew
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 10Gi
