{{- $name := include "ottla.name" . }}
{{- $selector := include "ottla.selector" . | fromYaml -}}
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
    ottla/fixed-values: {{ dict "storage" .Values.storage "protocol" (include "ottla.protocol" .) | toJson | quote }}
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
      labels: {{ merge (dict) $selector .Values.podLabels | toJson }}
      {{- $checksum := print (include "ottla.serverProperties" .) (.Files.Get "files/pod.sh") | sha256sum }}
      annotations: {{ merge (dict "checksum/config" $checksum) .Values.podAnnotations | toJson }}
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
          # /livez answers during log recovery too, so there is no startup probe.
          livenessProbe:
            httpGet: {path: /livez, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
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
    matchLabels: {{ toJson $selector }}
{{- end }}
