{{/* The files in /etc/ottla/chart. */}}

{{/* A value in a properties file. toJson keeps large numbers out of scientific notation. */}}
{{- define "ottla.propertyValue" -}}
{{- if kindIs "string" . -}}
{{ if hasPrefix " " . }}\{{ end }}{{ . | replace "\\" "\\\\" | replace "\n" "\\n" | replace "\r" "\\r" | replace "\t" "\\t" }}
{{- else -}}
{{ toJson . }}
{{- end }}
{{- end }}

{{- define "ottla.sharedProperties" -}}
config.providers=env,dir
config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
{{- if .Values.tls.enabled }}
ssl.truststore.type=PEM
ssl.truststore.location=/etc/ottla/secrets/tls/ca.crt
{{- end }}
{{- end }}

{{/* A line for each key of a dictionary whose value is not empty. A list is joined with commas. */}}
{{- define "ottla.optionalProperties" -}}
{{- range $key, $value := . }}
{{- if $value }}
{{ $key }}={{ if kindIs "slice" $value }}{{ include "ottla.propertyValue" (join "," $value) }}{{ else }}{{ include "ottla.propertyValue" $value }}{{ end }}
{{- end }}
{{- end }}
{{- end }}

{{- define "ottla.oauthProperties" -}}
{{- with .Values.auth.oauth }}
{{- if .enabled }}
{{- include "ottla.optionalProperties" (dict
  "sasl.oauthbearer.jwks.endpoint.url" .jwksUrl
  "sasl.oauthbearer.expected.issuer" .issuer
  "sasl.oauthbearer.expected.audience" .audience
  "sasl.oauthbearer.sub.claim.name" .userClaim) }}
{{- end }}
{{- include "ottla.optionalProperties" (dict "ottla.oauth.groups.claim" .groupsClaim) }}
{{- end }}
{{- end }}

{{- define "ottla.consoleProperties" -}}
{{- if (.Values.console).enabled }}
{{- $console := .Values.console }}
{{- include "ottla.optionalProperties" (dict
  "ottla.console" (ternary "read" "on" ($console.readOnly | default false))
  "ottla.console.url" (include "ottla.consoleUrl" .)
  "ottla.console.proxies" $console.proxies) }}
{{- if ($console.oidc).issuer }}
{{- with $console.oidc }}
{{- include "ottla.optionalProperties" (dict
  "ottla.console.oidc.issuer.url" .issuer
  "ottla.console.oidc.client.id" .clientId
  "ottla.console.oidc.client.secret" (and .existingSecret "${dir:/etc/ottla/secrets/oidc:client-secret}")
  "ottla.console.oidc.scopes" .scopes
  "ottla.console.oidc.parameters" .parameters
  "ottla.console.oidc.required.claims" .requiredClaims
  "ottla.console.oidc.token" .token
  "ottla.console.oidc.user.claim" .userClaim) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* The settings that `config` cannot override. They must not depend on `replicas`. */}}
{{- define "ottla.managedProperties" -}}
{{- $protocol := include "ottla.protocol" . -}}
{{ include "ottla.sharedProperties" . }}
log.dirs=/var/lib/ottla/data
listeners=INTERNAL://:9092,CONTROLLER://:9093{{ if .Values.external.enabled }},EXTERNAL://:9094{{ end }}
listener.security.protocol.map=INTERNAL:{{ $protocol }},EXTERNAL:{{ $protocol }},CONTROLLER:{{ trimPrefix "SASL_" $protocol }}
inter.broker.listener.name=INTERNAL
controller.listener.names=CONTROLLER
ottla.cluster.secret.file=/etc/ottla/secrets/cluster/cluster.secret
ottla.http.listener=0.0.0.0:9644
{{- if .Values.tls.enabled }}
ssl.keystore.type=PEM
ssl.keystore.location=/run/ottla/keystore.pem
{{- end }}
{{- if .Values.auth.enabled }}
sasl.enabled.mechanisms=SCRAM-SHA-512{{ if (.Values.auth.oauth).enabled }},OAUTHBEARER{{ end }}
listener.name.internal.scram-sha-512.sasl.jaas.config=${dir:/run/ottla:jaas}
{{- if .Values.external.enabled }}
listener.name.external.scram-sha-512.sasl.jaas.config=${dir:/run/ottla:jaas}
{{- end }}
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:admin{{ range .Values.auth.superUsers }};User:{{ . }}{{ end }}
{{- end }}
{{- include "ottla.oauthProperties" . }}
{{- include "ottla.consoleProperties" . }}
{{- with .Values.tieredStorage.store }}
remote.log.storage.system.enable=true
ottla.remote.store={{ include "ottla.propertyValue" . }}
{{- end }}
{{- if (.Values.mirroring).existingSecret }}
ottla.mirror.config.dir=/etc/ottla/secrets/mirrors
{{- end }}
{{- if .Values.schemaRegistry.enabled }}
ottla.schema.registry.listener={{ if .Values.tls.enabled }}https://{{ end }}0.0.0.0:8081
{{- end }}
{{- if .Values.icebergCatalog.enabled }}
ottla.iceberg.catalog.listener={{ if .Values.tls.enabled }}https://{{ end }}0.0.0.0:8181
{{- end }}
{{- if (.Values.restApi).enabled }}
ottla.rest.listener={{ if .Values.tls.enabled }}https://{{ end }}0.0.0.0:8082
{{- end }}
{{- end }}

{{- define "ottla.serverProperties" -}}
{{ include "ottla.managedProperties" . }}
{{- range $key, $value := .Values.config }}
{{- if not (kindIs "invalid" $value) }}
{{ $key }}={{ include "ottla.propertyValue" $value }}
{{- end }}
{{- end }}
{{ end }}

{{- define "ottla.clientProperties" -}}
{{ include "ottla.sharedProperties" . }}
bootstrap.servers={{ include "ottla.domain" . }}:9092
security.protocol={{ include "ottla.protocol" . }}
{{- if .Values.auth.enabled }}
sasl.mechanism=SCRAM-SHA-512
sasl.username=admin
sasl.password=${dir:/run/ottla:admin-password}
{{- end }}
{{ end }}

{{- define "ottla.files" -}}
{{- $controllers := list }}
{{- if (.Values.tiebreaker).enabled }}
{{- $controllers = list (printf "%s-tiebreaker-0.%s:9093" (include "ottla.name" .) (include "ottla.domain" .)) }}
{{- end }}
{{- range until (min (sub 3 (len $controllers)) .Values.replicas | int) }}
{{- $controllers = append $controllers (printf "%s-%d.%s:9093" (include "ottla.name" $) . (include "ottla.domain" $)) }}
{{- end -}}
replicas: {{ quote .Values.replicas }}
controllers: {{ join "," $controllers | quote }}
stopped-brokers: {{ .Values.stoppedBrokers | default list | join "\n" | quote }}
server.properties: {{ include "ottla.serverProperties" . | quote }}
client.properties: {{ include "ottla.clientProperties" . | quote }}
pod.sh: |
  {{- .Files.Get "files/pod.sh" | nindent 2 }}
{{- end }}
