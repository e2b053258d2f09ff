# The Helm chart in helm/, with its default values: helm template millstream helm
---
# Source: millstream/templates/disruption.yaml
# Only one node at a time may be stopped for maintenance of the machines.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: millstream
  labels:
    app.kubernetes.io/name: millstream
    app.kubernetes.io/instance: millstream
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: millstream
      app.kubernetes.io/instance: millstream

---
# Source: millstream/templates/config.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: millstream
  labels:
    app.kubernetes.io/name: millstream
    app.kubernetes.io/instance: millstream
data:
  server.properties: |
    process.roles=broker,controller
    controller.listener.names=CONTROLLER
    inter.broker.listener.name=PLAINTEXT
    listeners=PLAINTEXT://0.0.0.0:9092,CONTROLLER://0.0.0.0:9093
    listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
    log.dirs=/data
    admin.host=0.0.0.0
    admin.port=9644
    auto.create.topics.enable=false
    min.insync.replicas=2

---
# Source: millstream/templates/services.yaml
# Clients connect to this service first, and then to the nodes that it names.
apiVersion: v1
kind: Service
metadata:
  name: millstream
  labels:
    app.kubernetes.io/name: millstream
    app.kubernetes.io/instance: millstream
spec:
  selector:
    app.kubernetes.io/name: millstream
    app.kubernetes.io/instance: millstream
  ports:
    - {name: kafka, port: 9092}
---
# Source: millstream/templates/services.yaml
# Gives every node a name of its own. The nodes must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: millstream-nodes
  labels:
    app.kubernetes.io/name: millstream
    app.kubernetes.io/instance: millstream
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: millstream
    app.kubernetes.io/instance: millstream
  ports:
    - {name: kafka, port: 9092}
    - {name: controller, port: 9093}
    - {name: admin, port: 9644}

---
# Source: millstream/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: millstream
  labels:
    app.kubernetes.io/name: millstream
    app.kubernetes.io/instance: millstream
spec:
  serviceName: millstream-nodes
  replicas: 3
  # The first node is only ready when most controllers run, so all nodes start together.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: millstream
      app.kubernetes.io/instance: millstream
  template:
    metadata:
      labels:
        app.kubernetes.io/name: millstream
        app.kubernetes.io/instance: millstream
      annotations:
        # A changed configuration restarts the nodes, one after the other.
        checksum/config: e14b79ddeabe678d84c3c820033a8f5499b2df5da540cb091bb8e791b1b6ae42
    spec:
      # Waiting until it is safe to stop, and the stop itself.
      terminationGracePeriodSeconds: 420
      # A node does not call the API of Kubernetes. Variables with the addresses of services could look like its settings.
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: millstream
                    app.kubernetes.io/instance: millstream
      containers:
        - name: millstream
          image: millstream:latest
          imagePullPolicy: IfNotPresent
          command:
            - sh
            - -c
            # The first nodes are also controllers.
            - |
              if [ $KAFKA_NODE_ID -ge 3 ]; then export KAFKA_PROCESS_ROLES=broker; fi
              exec millstream serve --config /etc/millstream/server.properties
          env:
            - name: KAFKA_NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: KAFKA_ADVERTISED_LISTENERS
              value: PLAINTEXT://$(POD).millstream-nodes.$(NAMESPACE).svc:9092
            - name: KAFKA_CONTROLLER_QUORUM_VOTERS
              value: 0@millstream-0.millstream-nodes.$(NAMESPACE).svc:9093,1@millstream-1.millstream-nodes.$(NAMESPACE).svc:9093,2@millstream-2.millstream-nodes.$(NAMESPACE).svc:9093
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: controller, containerPort: 9093}
            - {name: admin, containerPort: 9644}
          # Recovery after a crash may take minutes.
          startupProbe:
            httpGet: {path: /health/live, port: admin}
            periodSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet: {path: /health/live, port: admin}
            timeoutSeconds: 5
            # A node that hangs cannot stop by itself, so it is killed soon.
            terminationGracePeriodSeconds: 30
          readinessProbe:
            # A node with a full disk stays in the service, so that clients can read, and delete topics.
            httpGet: {path: "/health/ready?writes=false", port: admin}
            periodSeconds: 5
            timeoutSeconds: 5
          lifecycle:
            preStop:
              exec:
                # The node that was restarted before may still copy what it missed. A node that serves nobody stops at
                # once.
                command:
                  - sh
                  - -c
                  - if millstream health; then millstream health --safe-to-stop --wait 300; fi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 500m
              memory: 512Mi
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /etc/millstream}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: config
          configMap: {name: millstream}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
        annotations: {millstream/controllers: "3"}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
