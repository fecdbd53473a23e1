image:
  # Required. The repository to which you pushed the image from scripts/image, such as registry.example.org/curfew.
  repository: ""
  # Default: the version of the chart.
  tag: ""
  # The names of image pull Secrets.
  pullSecrets: []

# The number of nodes: 1, 3, 5, 7, or 9. Three nodes tolerate one failure, and five tolerate two. You can't change this
# value in an upgrade.
replicas: 3

# Each node's volume. You can't change these values in an upgrade. To enlarge a volume, edit its PersistentVolumeClaim.
storage:
  size: 10Gi
  # Default: your Kubernetes cluster's default storage class.
  className: ""

# A node holds all sessions in memory.
resources:
  requests: { cpu: 100m, memory: 256Mi }

# The `iss` claim of the JWTs, which is the URL at which services find the public keys. Before you change it, run
# `curfew policy set issuer=URL`, because a node won't start with an issuer that its cluster has never used.
# Default: https://NAME.NAMESPACE.svc
issuer: ""

# An existing Secret that contains the cluster secret and the root API key. Required for `helm template` and Argo CD:
#
#   curfew secret new --out cluster.secret
#   curfew secret new --out root.key
#   kubectl create secret generic curfew-keys --from-file=cluster.secret --from-file=root.key
#
# Default: the first `helm install` creates the Secret NAME-keys. Helm never changes or deletes it.
existingSecret: ""

tls:
  # A Secret that contains tls.crt and tls.key, such as one from cert-manager. The certificate must be valid for
  # NAME.NAMESPACE.svc and *.NAME-nodes.NAMESPACE.svc. The nodes reload it when it is renewed.
  # Default: the cluster's CA issues a certificate to each node.
  existingSecret: ""

# The Redis-compatible endpoint on port 7406 and a Sentinel on port 7407 of each node.
redis:
  enabled: false

# Each node writes a daily backup to a bucket or a volume. To change that, set `every` and `keep` in `settings.backup`.
backup:
  # For example, s3://backups/curfew.
  bucket: ""
  # For the bucket: a Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, and AWS_REGION or AWS_ENDPOINT_URL.
  existingSecret: ""
  # Instead of a bucket: a PersistentVolumeClaim that all pods can mount (ReadWriteMany).
  existingClaim: ""

# Additional settings from configs/reference.toml, by section. Write a table as a string: "{ within_seconds = 60 }". The
# node validates them. If one is invalid, the first updated pod fails to start and the others keep their settings.
#
#   settings:
#     log: { format: json }
#     sentinel: { names: [sessions] }
settings: {}

# For the Prometheus Operator.
serviceMonitor:
  enabled: false
  # Required. A Secret that contains api.key (an API key with the admin:read scope) and ca.pem (the nodes' CA).
  existingSecret: ""
  # The labels that your Prometheus uses to select the ServiceMonitor.
  labels: {}

# These are passed to the pods unchanged, except that the pods' labelSelector is added to each constraint.
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
podAnnotations: {}
topologySpreadConstraints:
  - { topologyKey: kubernetes.io/hostname, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway }
  - { topologyKey: topology.kubernetes.io/zone, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway }
