image:
  # Required: where you have pushed the image that scripts/image makes, such as registry.example.org/curfew.
  repository: ""
  # Default: the version of the chart.
  tag: ""
  # The names of Secrets for the registry.
  pullSecrets: []

# The number of nodes: 1, 3, 5, 7 or 9. Three keep working when one fails, five when two fail. An upgrade cannot change it.
replicas: 3

# The volume of each node. An upgrade cannot change these values; to enlarge a volume, edit its PersistentVolumeClaim.
storage:
  size: 10Gi
  # Default: the default class of your Kubernetes.
  className: ""

# A node holds all sessions in memory.
resources:
  requests: { cpu: 100m, memory: 256Mi }

# `iss` of the JWTs: the URL at which services find the public keys. Default: https://NAME.NAMESPACE.svc
# Before you change it, run `curfew policy set issuer=URL`: a node does not start with an issuer that its cluster never had.
issuer: ""

# A Secret of your own with the cluster secret and the root API key. `helm template` and Argo CD need it:
#
#   curfew secret new --out cluster.secret
#   curfew secret new --out root.key
#   kubectl create secret generic curfew-keys --from-file=cluster.secret --from-file=root.key
#
# Default: the first `helm install` creates the Secret NAME-keys. Helm never changes or deletes it.
existingSecret: ""

tls:
  # A Secret with tls.crt and tls.key, such as cert-manager writes. The certificate must be for NAME.NAMESPACE.svc and
  # *.NAME-nodes.NAMESPACE.svc. The nodes notice a renewed one.
  # Default: the CA of the cluster gives each node its certificate.
  existingSecret: ""

# The Redis protocol on port 7406, and a Sentinel on port 7407 of each node.
redis:
  enabled: false

# Each node makes a backup every day, into a bucket or a volume. `settings.backup` has `every` and `keep`.
backup:
  # Such as s3://backups/curfew.
  bucket: ""
  # For the bucket: a Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, and AWS_REGION or AWS_ENDPOINT_URL.
  existingSecret: ""
  # In place of a bucket: a PersistentVolumeClaim that all pods can mount (ReadWriteMany).
  existingClaim: ""

# Further settings of configs/reference.toml, by section. Write a table as text: "{ within_seconds = 60 }".
# The node checks them: with a wrong one, the first new pod does not start, and the others keep their settings.
#
#   settings:
#     log: { format: json }
#     sentinel: { names: [sessions] }
settings: {}

# For the Prometheus Operator.
serviceMonitor:
  enabled: false
  # Required: a Secret with api.key, an API key with the scope admin:read, and ca.pem, the CA of the nodes.
  existingSecret: ""
  # The labels by which your Prometheus selects it.
  labels: {}

# These go into the pods unchanged, except that each constraint gets the labelSelector of the pods.
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
podAnnotations: {}
topologySpreadConstraints:
  - { topologyKey: kubernetes.io/hostname, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway }
  - { topologyKey: topology.kubernetes.io/zone, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway }
