image:
  repository: millstream
  # Set the version here. With `latest`, nodes keep their old image when the chart is upgraded.
  tag: latest
  pullPolicy: IfNotPresent

# Every node stores data.
replicaCount: 3
# How many of the nodes are also controllers. The number must be odd, and cannot change after the installation.
controllers: 3
# How many processes share the work of each node. Use one for each core that `resources` requests.
processes: 1

# Settings of all nodes. docs/reference/configuration.md lists them.
config:
  min.insync.replicas: 2
  auto.create.topics.enable: false

# The text of a set-up file: --set-file setup=millstream.yaml. A pod is ready when it has applied the file.
setup: ""
# The files with records and schemas that it names, by their names: --set-file 'setupFiles.orders\.avsc=orders.avsc'.
setupFiles: {}

# Of clients and between nodes: PLAINTEXT, SSL, SASL_SSL or SASL_PLAINTEXT.
protocol: PLAINTEXT
# A Secret whose entries are files in /etc/kafka/secrets, such as a certificate.
filesSecret: ""
# A Secret whose entries are settings as environment variables, such as KAFKA_SSL_KEYSTORE_PASSWORD.
settingsSecret: ""

persistence:
  # `helm upgrade` alone cannot change it: see "Larger volumes" in docs/operations/kubernetes.md.
  size: 10Gi
  # Empty for the default class of the cluster.
  storageClass: ""

resources:
  requests: {cpu: 500m, memory: 512Mi}
  limits: {memory: 1Gi}

# How long a node waits, before it stops, until all partitions accept writes without it.
safeToStopSeconds: 300

metrics:
  # Needs the Prometheus operator. It only reads monitors with the labels that its setting serviceMonitorSelector names,
  # for example {release: prometheus}.
  serviceMonitor: {enabled: false, labels: {}}

# OpenShift chooses the user and the group itself, so set runAsUser and fsGroup to null there.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

nodeSelector: {}
tolerations: []
