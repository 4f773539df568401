{{- /* The dedicated controller that gives the controllers a majority without either of two brokers. */}}
{{- if (.Values.tiebreaker).enabled }}
{{- $name := include "ottla.name" . }}
{{- $brokers := dict "matchLabels" (include "ottla.selector" . | fromYaml) }}
{{- $selector := set (include "ottla.nodeSelector" . | fromYaml) "app.kubernetes.io/component" "tiebreaker" }}
{{- if gt (len $name) 41 }}
{{- fail (printf "the tiebreaker's pod cannot be named after %q: choose a release name with at most 35 characters" $name) }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "ottla.metadata" (list . "-tiebreaker") | nindent 2 }}
spec:
  # The brokers' certificate has the names below this Service.
  serviceName: {{ $name }}-brokers
  replicas: 1
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ toJson $selector }}
  template:
    metadata:
      labels: {{ merge (dict) $selector .Values.podLabels | toJson }}
      annotations: {{ include "ottla.nodeAnnotations" . }}
    spec:
      {{- include "ottla.podSpec" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      terminationGracePeriodSeconds: {{ add .Values.restarts.mayStopSeconds .Values.restarts.shutdownSeconds }}
      affinity:
        podAntiAffinity:
          {{- $host := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $brokers }}
          {{- $zone := dict "topologyKey" "topology.kubernetes.io/zone" "labelSelector" $brokers }}
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $host }}]
          {{- end }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 100, podAffinityTerm: {{ toJson $host }}}
            - {weight: 100, podAffinityTerm: {{ toJson $zone }}}
      containers:
        - name: ottla
          {{- include "ottla.container" . | nindent 10 }}
          command: [bash, /etc/ottla/chart/pod.sh, serve]
          env:
            - {name: CHART_TIEBREAKER, value: "true"}
            {{- include "ottla.env" . | nindent 12 }}
          ports:
            - {name: controller, containerPort: 9093}
            - {name: http, containerPort: 9644}
          {{- include "ottla.probes" . | nindent 10 }}
          lifecycle:
            preStop:
              exec:
                # It has no clients. Without a delay, it restarts before the first broker of a rollout does.
                command: [bash, /etc/ottla/chart/pod.sh, wait-until-may-stop, "0", {{ quote .Values.restarts.mayStopSeconds }}]
          resources: {{ toJson .Values.tiebreaker.resources }}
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
          requests: {storage: {{ quote .Values.tiebreaker.storageSize }}}
{{- end }}
