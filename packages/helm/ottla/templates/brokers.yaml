{{- $name := include "ottla.name" . }}
{{- $selector := include "ottla.selector" . | fromYaml }}
{{- $nodes := include "ottla.nodeSelector" . | fromYaml }}
{{- $fixed := dict "storage" .Values.storage "protocol" (include "ottla.protocol" .) }}
{{- if (.Values.tiebreaker).enabled }}
{{- $_ := set $fixed "tiebreaker" true }}
{{- end -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "ottla.metadata" (list . "") | nindent 2 }}
  annotations: {{ toJson .Values.serviceAccount.annotations }}
automountServiceAccountToken: false
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "ottla.metadata" (list . "") | nindent 2 }}
data:
  {{- include "ottla.files" . | nindent 2 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "ottla.metadata" (list . "") | nindent 2 }}
  annotations:
    ottla/fixed-values: {{ toJson $fixed | quote }}
spec:
  serviceName: {{ $name }}-brokers
  replicas: {{ .Values.replicas }}
  # No broker is ready without a majority, so none may wait for another to start.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ toJson $selector }}
  # Nothing in the template depends on the number of brokers, so scaling restarts none.
  template:
    metadata:
      labels: {{ merge (dict) $selector $nodes .Values.podLabels | toJson }}
      annotations: {{ include "ottla.nodeAnnotations" . }}
    spec:
      {{- include "ottla.podSpec" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      terminationGracePeriodSeconds: {{ add .Values.restarts.delaySeconds .Values.restarts.mayStopSeconds .Values.restarts.shutdownSeconds }}
      affinity:
        podAntiAffinity:
          {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $selector) }}
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $term }}]
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ toJson $term }}}]
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ if include "ottla.requiresEvenZones" . }}DoNotSchedule{{ else }}ScheduleAnyway{{ end }}
          # Otherwise a zone whose nodes cannot run a broker counts as the emptiest one.
          nodeTaintsPolicy: Honor
          labelSelector: {matchLabels: {{ toJson $selector }}}
      containers:
        - name: ottla
          {{- include "ottla.container" . | nindent 10 }}
          command: [bash, /etc/ottla/chart/pod.sh, serve]
          env:
            # For commands run with `kubectl exec`.
            - {name: OTTLA_COMMAND_CONFIG, value: /etc/ottla/chart/client.properties}
            {{- include "ottla.env" . | nindent 12 }}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: controller, containerPort: 9093}
            - {name: http, containerPort: 9644}
            {{- if .Values.external.enabled }}
            - {name: external, containerPort: 9094}
            {{- end }}
            {{- if .Values.schemaRegistry.enabled }}
            - {name: registry, containerPort: 8081}
            {{- end }}
            {{- if .Values.icebergCatalog.enabled }}
            - {name: catalog, containerPort: 8181}
            {{- end }}
            {{- if (.Values.restApi).enabled }}
            - {name: rest, containerPort: 8082}
            {{- end }}
          {{- include "ottla.probes" . | nindent 10 }}
          lifecycle:
            preStop:
              exec:
                {{- with .Values.restarts }}
                command: [bash, /etc/ottla/chart/pod.sh, wait-until-may-stop, {{ quote .delaySeconds }}, {{ quote .mayStopSeconds }}]
                {{- end }}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/ottla}
            {{- include "ottla.volumeMounts" . | nindent 12 }}
      volumes:
        {{- include "ottla.volumes" (dict "root" . "configMap" $name "optional" false) | nindent 8 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.storage.size }}}
{{- if .Values.disruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "ottla.metadata" (list . "") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ toJson $nodes }}
{{- end }}
