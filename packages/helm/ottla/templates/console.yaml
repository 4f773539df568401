{{- if (.Values.console).enabled }}
{{- $name := include "ottla.name" . }}
{{- /* A session lives on one broker. Ingress controllers send requests to the pods, so each needs its own annotation. */}}
{{- $sticky := dict "traefik.ingress.kubernetes.io/service.sticky.cookie" "true" }}
apiVersion: v1
kind: Service
metadata:
  {{- include "ottla.metadata" (list . "-console") | nindent 2 }}
  annotations: {{ mergeOverwrite $sticky (.Values.console.serviceAnnotations | default dict) | toJson }}
spec:
  sessionAffinity: ClientIP
  selector:
    {{- include "ottla.selector" . | nindent 4 }}
  ports:
    - {name: http, port: 9644}
{{- if (.Values.console.ingress).enabled }}
{{- $ingress := .Values.console.ingress }}
{{- /* A URL of another host belongs to a proxy in front of the Ingress, which may remove its prefix. */}}
{{- $url := include "ottla.consoleUrl" . | urlParse }}
{{- $prefix := ternary (trimSuffix "/" $url.path) "" (eq $url.hostname $ingress.host) }}
{{- $sticky := dict "nginx.ingress.kubernetes.io/affinity" "cookie" "nginx.ingress.kubernetes.io/affinity-mode" "persistent" }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  {{- include "ottla.metadata" (list . "-console") | nindent 2 }}
  annotations: {{ mergeOverwrite $sticky ($ingress.annotations | default dict) | toJson }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with $ingress.tlsSecret }}
  tls:
    - {hosts: [{{ quote $ingress.host }}], secretName: {{ quote . }}}
  {{- end }}
  rules:
    - host: {{ quote $ingress.host }}
      http:
        # Nothing else, because the same port serves /metrics without a sign-in.
        paths:
          {{- range $path, $type := dict (print $prefix "/") "Exact" (print $prefix "/console") "Prefix" }}
          - path: {{ quote $path }}
            pathType: {{ $type }}
            backend:
              service: {name: {{ $name }}-console, port: {name: http}}
          {{- end }}
{{- end }}
{{- end }}
