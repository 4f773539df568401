{{/* What the brokers' pods share with the hook's, which checks the settings in the same environment. */}}

{{- define "ottla.podSpec" -}}
automountServiceAccountToken: false
{{- /* Service links such as OTTLA_PORT would be read as settings. */}}
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{- range $key, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Empty unless the scheduler must keep the zones within one broker of each other. */}}
{{- define "ottla.requiresEvenZones" -}}
{{ if and .Values.zones.enabled (eq (.Values.zones.spread | default "required") "required") }}true{{ end }}
{{- end }}

{{- define "ottla.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- with .Values.tieredStorage.existingSecret }}
envFrom:
  - secretRef: {name: {{ quote . }}}
{{- end }}
{{- end }}

{{/* A change of the settings restarts the brokers and the tiebreaker. */}}
{{- define "ottla.nodeAnnotations" -}}
{{- $checksum := print (include "ottla.serverProperties" .) (.Files.Get "files/pod.sh") | sha256sum }}
{{- merge (dict "checksum/config" $checksum) .Values.podAnnotations | toJson }}
{{- end }}

{{- define "ottla.probes" -}}
# /livez answers during log recovery too, so there is no startup probe.
livenessProbe:
  httpGet: {path: /livez, port: http}
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  httpGet: {path: /readyz, port: http}
  periodSeconds: 2
  timeoutSeconds: 5
{{- end }}

{{- define "ottla.env" -}}
- {name: CHART_NAME, value: {{ include "ottla.name" . | quote }}}
- {name: CHART_DOMAIN, value: {{ include "ottla.domain" . | quote }}}
- name: CHART_POD
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
{{- if .Values.auth.enabled }}
- {name: CHART_USERS, value: {{ include "ottla.users" . | quote }}}
{{- end }}
{{- if .Values.zones.enabled }}
- name: CHART_ZONE
  valueFrom: {fieldRef: {fieldPath: "metadata.labels['{{ .Values.zones.podLabel }}']"}}
{{- end }}
{{- if .Values.external.enabled }}
- {name: CHART_EXTERNAL_HOST, value: {{ quote .Values.external.host }}}
{{- if eq .Values.external.type "NodePort" }}
- {name: CHART_NODE_PORT, value: {{ quote .Values.external.nodePort }}}
{{- end }}
{{- end }}
{{- range .Values.extraEnv }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* The Secrets in use, by their directory in /etc/ottla/secrets. */}}
{{- define "ottla.secrets" -}}
cluster: {existing: {{ quote .Values.clusterSecret.existingSecret }}, keys: [cluster.secret]}
{{- if .Values.tls.enabled }}
tls: {existing: {{ quote .Values.tls.existingSecret }}, keys: [tls.crt, tls.key, ca.crt]}
{{- end }}
{{- if .Values.auth.enabled }}
users: {existing: {{ quote .Values.auth.existingSecret }}, keys: {{ include "ottla.users" . | splitList " " | toJson }}}
{{- end }}
{{- with (.Values.mirroring).existingSecret }}
mirrors: {existing: {{ quote . }}, keys: []}
{{- end }}
{{- with ((.Values.console).oidc).existingSecret }}
oidc: {existing: {{ quote . }}, keys: [client-secret]}
{{- end }}
{{- end }}

{{- define "ottla.volumeMounts" -}}
- {name: chart, mountPath: /etc/ottla/chart, readOnly: true}
- {name: run, mountPath: /run/ottla}
{{- range $directory, $_ := include "ottla.secrets" . | fromYaml }}
- {name: {{ $directory }}, mountPath: /etc/ottla/secrets/{{ $directory }}, readOnly: true}
{{- end }}
{{- range .Values.extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* Takes `root`, the `configMap` with the files, and whether the Secrets are `optional`. */}}
{{- define "ottla.volumes" -}}
- name: chart
  configMap: {name: {{ .configMap }}}
- name: run
  emptyDir: {medium: Memory, sizeLimit: 8Mi}
{{- range $directory, $secret := include "ottla.secrets" .root | fromYaml }}
- name: {{ $directory }}
  secret:
    secretName: {{ $secret.existing | default (printf "%s-%s" (include "ottla.name" $.root) $directory) | quote }}
    optional: {{ $.optional }}
    defaultMode: 0440
{{- end }}
{{- range .root.Values.extraVolumes }}
- {{ toJson . }}
{{- end }}
{{- end }}
