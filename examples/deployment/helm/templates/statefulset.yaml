{{- /*
New controllers would form a cluster of their own, so their number must not change. The installed StatefulSet has it.
After an uninstallation, the claim of the first node has it, unless that was made by hand or restored from a snapshot.
*/}}
{{- $controllers := include "millstream.controllers" . }}
{{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" .Release.Name) }}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- $before := dig "spec" "volumeClaimTemplates" (list $claim) $installed | first | dig "metadata" "annotations" "millstream/controllers" $controllers }}
{{- if ne $before $controllers }}
{{- fail (printf "the number of controllers cannot change: set controllers=%s, and at least as many replicas" $before) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "millstream.labels" . | nindent 4 }}
spec:
  serviceName: {{ .Release.Name }}-nodes
  replicas: {{ .Values.replicaCount }}
  # The first node is only ready when most controllers run, so all nodes start together.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "millstream.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "millstream.labels" . | nindent 8 }}
      annotations:
        # A changed configuration restarts the nodes, one after the other.
        checksum/config: {{ include (print $.Template.BasePath "/config.yaml") . | sha256sum }}
    spec:
      # Waiting until it is safe to stop, and the stop itself.
      terminationGracePeriodSeconds: {{ add .Values.safeToStopSeconds 120 }}
      # A node does not call the API of Kubernetes. Variables with the addresses of services could look like its settings.
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "millstream.labels" . | nindent 20 }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: millstream
          image: {{ .Values.image.repository }}:{{ .Values.image.tag }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command:
            - sh
            - -c
            # The first nodes are also controllers.
            - |
              if [ $KAFKA_NODE_ID -ge {{ $controllers }} ]; then export KAFKA_PROCESS_ROLES=broker; fi
              exec millstream serve --config /etc/millstream/server.properties
          env:
            - name: KAFKA_NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: KAFKA_ADVERTISED_LISTENERS
              value: {{ .Values.protocol }}://$(POD).{{ include "millstream.domain" . }}:9092
            - name: KAFKA_CONTROLLER_QUORUM_VOTERS
              value: {{ include "millstream.voters" . }}
          {{- with .Values.settingsSecret }}
          envFrom:
            - secretRef: {name: {{ . }}}
          {{- end }}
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
                  - if millstream health; then millstream health --safe-to-stop --wait {{ .Values.safeToStopSeconds }}; fi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /etc/millstream}
            - {name: tmp, mountPath: /tmp}
            {{- if .Values.filesSecret }}
            - {name: files, mountPath: /etc/kafka/secrets, readOnly: true}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ .Release.Name }}}
        - name: tmp
          emptyDir: {}
        {{- with .Values.filesSecret }}
        - name: files
          secret: {secretName: {{ . }}, defaultMode: 0440}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
        annotations: {millstream/controllers: {{ $controllers | quote }}}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.persistence.size }}}
