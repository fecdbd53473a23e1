image:
  # Required. The repository to which you pushed the output of `scripts/build image`, such as registry.example.org/curfew.
  repository: ""
  # Default: the version of the chart.
  tag: ""
  # The names of image pull Secrets.
  pullSecrets: []
  # Always, IfNotPresent, or Never. Default: chosen by Kubernetes.
  pullPolicy: ""

# Image pull Secrets in the usual form, such as [{ name: registry }]. They are added to image.pullSecrets.
imagePullSecrets: []

# Labels for the pods and for every resource except the volume claims, whose template can't change. They are never used
# in selectors, and more specific values such as podLabels take precedence.
commonLabels: {}

# The resources are named RELEASE-curfew, or RELEASE if that contains "curfew". This file calls that name NAME.
# nameOverride replaces "curfew", and fullnameOverride replaces the whole name. You can't change them in an upgrade.
nameOverride: ""
fullnameOverride: ""

# The number of nodes: 1, 3, 5, 7, or 9. Three nodes tolerate one failure, and five tolerate two. To scale down, keep
# more than half of the nodes, and change nothing else in the same upgrade. `helm upgrade` enforces this, but
# `helm rollback` and Argo CD can't. Scaling up from one node restarts that node.
replicas: 3
# To scale with `helm template` or Argo CD, set this to the value that `replicas` had at installation. It is part of
# the volume claim template, which can't change. `helm upgrade` looks it up.
initialReplicas: 0

# The policy, applications, api_keys, providers, and webhooks, in the format of `curfew apply`. A Job applies them after
# each install, upgrade, and rollback. Write a secret as { file: ENTRY }, where ENTRY is in your Secret. A `key`
# defaults to the object's name followed by .key, such as shop.key.
#
# The `owner` defaults to helm, so a field that you remove returns to its default, and a key or webhook is disabled. With
# `helm template` or Argo CD, set the owner explicitly, because an empty declaration has no Job there.
#
#   declaration:
#     policy: { session_ttl_seconds: 86400 }
#     applications:
#       shop: {}
#     webhooks:
#       crm: { url: "https://crm.example.org/curfew", secret: { file: crm.secret } }
#
# Each application gets its environment variables in a ConfigMap. Add these fields to its pod, which the release notes
# print with your names. Don't use subPath, because Kubernetes doesn't update such files after a rotation.
#
#   containers:
#     - envFrom: [{ configMapRef: { name: NAME-app-shop } }]
#       volumeMounts: [{ name: curfew, mountPath: /run/secrets/curfew }]
#   volumes:
#     - name: curfew
#       projected:
#         sources:
#           - secret: { name: curfew-keys, items: [{ key: shop.key, path: api.key }] }
#           - secret: { name: NAME-generated-tls, items: [{ key: ca.crt, path: ca.crt }] }   # see `tls`
declaration: {}

# The Job's name changes with your values, and Kubernetes deletes it 10 minutes after it finishes. To run it again
# sooner with `kubectl apply`, delete it first. A NetworkPolicy must allow its pod to reach port 7401 of the nodes.
apply:
  # The Secret with the entries to which the declaration refers. Default: existingSecret.
  existingSecret: ""
  # Whether Helm waits for the Job and reports its failure. With `--wait`, hooks run only after every pod is ready, so
  # if your application is in the same release, set this to false and add `--wait-for-jobs`.
  helmHook: true
  # Whether the Job takes over the fields of other owners that the declaration changes. Otherwise, it fails.
  force: false

# Whether the nodes listen on IPv6 as well as IPv4. Required in an IPv6-only Kubernetes cluster.
ipv6: false

# Each node's volume. You can't change these values in an upgrade. To enlarge a volume, edit its PersistentVolumeClaim.
storage:
  size: 10Gi
  # Default: your Kubernetes cluster's default storage class.
  className: ""

# A node holds all sessions in memory, and 1Gi is enough for 250,000 sessions of 1 kB each. See docs/run/hardware.md.
# Set a memory limit too, so that the cluster rejects new sessions before a pod runs out of memory.
# If a limit is below the default request, the chart lowers the request to that limit.
resources:
  requests: { cpu: 100m, memory: 1Gi }

# The Service for clients. Clients outside Kubernetes need a certificate for the name that they use: see `tls`.
service:
  type: ClusterIP
  # A port other than 443 becomes part of the default issuer. To change the port in an upgrade, also set `issuer`.
  port: 443
  # The node port of the HTTP API. Requires the type NodePort or LoadBalancer. Default: chosen by Kubernetes.
  nodePort: ""
  annotations: {}
  labels: {}

# The nodes never call the Kubernetes API, so the account's token isn't mounted.
serviceAccount:
  create: false
  # Default: NAME if `create` is true, and otherwise the namespace's default account.
  name: ""
  annotations: {}

# The `iss` claim of the JWTs, which is the URL at which services find the public keys. Before you change it, run
# `curfew policy set issuer=URL`, because a node won't start with an issuer that its cluster has never used.
# Default: https://NAME.NAMESPACE.svc
issuer: ""

# An existing Secret that contains the cluster secret and the root API key. Required for `helm template` and Argo CD,
# and to add this chart to an existing release as a subchart:
#
#   curfew secret new --out cluster.secret
#   curfew secret new --out root.key
#   kubectl create secret generic curfew-keys --from-file=cluster.secret --from-file=root.key
#
# Default: the first `helm install` creates the Secret NAME-keys. Helm never changes or deletes it.
existingSecret: ""

tls:
  # A Secret that contains tls.crt and tls.key, such as one from cert-manager. The certificate must be valid for
  # NAME.NAMESPACE.svc and *.NAME-nodes.NAMESPACE.svc, and for any other name that your clients use. The nodes reload it
  # when it is renewed.
  # Default: the cluster's built-in CA issues a certificate to each node. If you install a new cluster with a
  # declaration, the chart instead creates the Secret NAME-generated-tls, which is valid for ten years and which Helm
  # never changes or deletes. Both kinds of certificate also cover the short forms of those names, such as NAME and
  # NAME.NAMESPACE, and the forms that end in .cluster.local.
  # `helm template` and Argo CD can't generate a certificate, so a declaration requires this value or `ca` there.
  existingSecret: ""
  # The PEM certificate of the nodes' CA, which the chart stores as ca.crt in the Secret NAME-trusted-ca. To add a
  # declaration to a cluster that uses the built-in CA, pass your clients' file: --set-file tls.ca=curfew-ca.pem.
  # Default: the Job, the ServiceMonitor, and your applications read ca.crt from the certificate's Secret.
  ca: ""

# The Redis-compatible endpoint on port 7406 and a Sentinel on port 7407 of each node.
redis:
  enabled: false

# With a bucket or a volume, the nodes continuously archive every change, so a restore loses only the last few seconds.
# Each node also writes a daily full backup. To change that schedule, set `every` and `keep` in `settings.backup`.
# Default: no backups.
backup:
  # For example, s3://backups/curfew.
  bucket: ""
  # For the bucket: a Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, and AWS_REGION or AWS_ENDPOINT_URL.
  # Default: the role of the service account or the host. Set settings.backup.s3_region unless the platform sets AWS_REGION.
  existingSecret: ""
  # Instead of a bucket: a PersistentVolumeClaim that all pods can mount (ReadWriteMany).
  existingClaim: ""

# Replaces a stopped cluster with a restored or recovered one. See docs/run/containers.md for the steps.
recovery:
  # A name for this recovery, such as its date. Each name runs only once, so later Helm upgrades can keep it.
  # `helm template` and Argo CD require it to be empty.
  id: ""
  # A backup file or destination to restore, other than your own. The old cluster isn't fenced unless you add --replace.
  # Default: the destination in `backup`.
  source: ""
  # To run `curfew recover quorum` instead of a restore: the number of the pod whose volume survived, from 1 to 3.
  survivor: 0
  # Additional flags for the command, such as [--cluster, 7f3ac210].
  flags: []

# Additional settings from configs/reference.toml, by section. Write a table as a string: "{ within_seconds = 60 }". The
# node validates them. If one is invalid, the first updated pod fails to start and the others keep their settings.
# Set the policy in `declaration` instead, because settings.policy takes effect only when the cluster forms.
#
#   settings:
#     log: { format: json }
#     sentinel: { names: [sessions] }
settings: {}

# For the Prometheus Operator.
serviceMonitor:
  enabled: false
  # A Secret that contains api.key (an API key with the admin:read scope) and ca.pem (the nodes' CA).
  # Default: the chart adds the API key `prometheus` to the declaration, so your Secret needs prometheus.key.
  existingSecret: ""
  # The labels that your Prometheus uses to select the ServiceMonitor.
  labels: {}

# Set a field to null to remove it. The node reads its secrets through fsGroup, so remove that field only on a platform
# that assigns one, such as OpenShift.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }

# These are passed to the pods unchanged, except that the pods' labelSelector is added to each constraint.
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
podAnnotations: {}
podLabels: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
# Two pods share a host only if there are fewer eligible hosts than pods.
topologySpreadConstraints:
  - { topologyKey: kubernetes.io/hostname, maxSkew: 1, whenUnsatisfiable: DoNotSchedule, nodeTaintsPolicy: Honor }
  - { topologyKey: topology.kubernetes.io/zone, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway }
