{{/* Names and labels of the release's objects. */}}

{{- define "ottla.name" -}}
{{ .Release.Name }}{{ if not (contains "ottla" .Release.Name) }}-ottla{{ end }}
{{- end }}

{{/* The DNS name of the headless Service. Each broker has a name below it. */}}
{{- define "ottla.domain" -}}
{{ include "ottla.name" . }}-brokers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "ottla.selector" -}}
app.kubernetes.io/name: ottla
app.kubernetes.io/instance: {{ quote .Release.Name }}
app.kubernetes.io/component: broker
{{- end }}

{{/* Selects the brokers and the tiebreaker. Without one the brokers' pods have no further label. */}}
{{- define "ottla.nodeSelector" -}}
{{- $selector := include "ottla.selector" . | fromYaml }}
{{- if (.Values.tiebreaker).enabled }}
{{- $selector = set (omit $selector "app.kubernetes.io/component") "ottla/node" "true" }}
{{- end }}
{{- toYaml $selector }}
{{- end }}

{{/* An object's name, namespace and, last, labels. Takes the root context and the name's suffix. */}}
{{- define "ottla.metadata" -}}
{{- $root := first . -}}
name: {{ include "ottla.name" $root }}{{ last . }}
namespace: {{ quote $root.Release.Namespace }}
labels:
  app.kubernetes.io/name: ottla
  app.kubernetes.io/instance: {{ quote $root.Release.Name }}
  app.kubernetes.io/managed-by: {{ $root.Release.Service }}
{{- end }}

{{/* All user names, separated by spaces. */}}
{{- define "ottla.users" -}}
{{ concat (list "admin") .Values.auth.superUsers .Values.auth.users | uniq | sortAlpha | join " " }}
{{- end }}

{{/* The console's public URL; empty if it has no proxy. */}}
{{- define "ottla.consoleUrl" -}}
{{- with .Values.console -}}
{{ if .url }}{{ .url }}{{ else if (.ingress).enabled }}https://{{ .ingress.host }}/{{ end }}
{{- end }}
{{- end }}

{{- define "ottla.protocol" -}}
{{ if .Values.auth.enabled }}SASL_{{ end }}{{ ternary "SSL" "PLAINTEXT" .Values.tls.enabled }}
{{- end }}
