apiVersion: v1
kind: Service
metadata:
  {{- include "ottla.metadata" (list . "") | nindent 2 }}
spec:
  selector:
    {{- include "ottla.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092}
    - {name: http, port: 9644}
    {{- if .Values.schemaRegistry.enabled }}
    - {name: registry, port: 8081, targetPort: registry}
    {{- end }}
    {{- if .Values.icebergCatalog.enabled }}
    - {name: catalog, port: 8181, targetPort: catalog}
    {{- end }}
    {{- if (.Values.restApi).enabled }}
    - {name: rest, port: 8082, targetPort: rest}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "ottla.metadata" (list . "-brokers") | nindent 2 }}
spec:
  clusterIP: None
  # Brokers must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "ottla.nodeSelector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092}
    - {name: controller, port: 9093}
{{- if .Values.external.enabled }}
{{- $external := .Values.external }}
{{- range $index, $id := prepend (until (int .Values.replicas) | toStrings) "bootstrap" }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "ottla.metadata" (list $ (print "-external-" $id)) | nindent 2 }}
  annotations: {{ toJson $external.annotations | replace "{id}" $id }}
spec:
  type: {{ $external.type }}
  selector:
    {{- include "ottla.selector" $ | nindent 4 }}
  {{- if ne $id "bootstrap" }}
    statefulset.kubernetes.io/pod-name: {{ include "ottla.name" $ }}-{{ $id }}
  # A broker can lead partitions while it is catching up or terminating.
  publishNotReadyAddresses: true
  {{- end }}
  {{- if eq ($external.trafficPolicy | default "Cluster") "Local" }}
  externalTrafficPolicy: Local
  {{- end }}
  {{- with $external.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  ports:
    - name: external
      port: 9094
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add $external.nodePort $index }}
      {{- end }}
{{- end }}
{{- end }}
