apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "millstream.labels" . | nindent 4 }}
data:
  server.properties: |
    process.roles=broker,controller
    controller.listener.names=CONTROLLER
    inter.broker.listener.name={{ .Values.protocol }}
    listeners={{ .Values.protocol }}://0.0.0.0:9092,CONTROLLER://0.0.0.0:9093
    {{- /* The other processes use the ports after that of the controller. */}}
    {{- range $other := until (int .Values.processes | add -1 | int) }},{{ $.Values.protocol }}://0.0.0.0:{{ add 9094 $other }}{{ end }}
    {{- if gt (int .Values.processes) 1 }}
    processes={{ .Values.processes }}
    {{- end }}
    listener.security.protocol.map={{ .Values.protocol }}:{{ .Values.protocol }},CONTROLLER:{{ .Values.protocol }}
    log.dirs=/data
    admin.host=0.0.0.0
    admin.port=9644
    {{- if .Values.setup }}
    setup.file=/etc/millstream/setup.yaml
    {{- /* Otherwise, the pod that starts first could create the topics with a single replica. */}}
    {{- if not (hasKey .Values.config "default.replication.factor") }}
    default.replication.factor={{ min 3 (int .Values.replicaCount) }}
    {{- end }}
    {{- end }}
    {{- range $key, $value := .Values.config }}
    {{- /* Without toJson, large numbers become 1.07e+09. */}}
    {{ $key }}={{ if kindIs "string" $value }}{{ $value }}{{ else }}{{ toJson $value }}{{ end }}
    {{- end }}
  {{- with .Values.setup }}
  {{- if not (kindIs "string" .) }}{{ fail "setup must be the text of a file: use --set-file setup=FILE, or write `setup: |`" }}{{ end }}
  setup.yaml: {{ toJson . }}
  {{- end }}
  {{- range $name, $text := .Values.setupFiles }}
  {{ toJson $name }}: {{ toJson $text }}
  {{- end }}
