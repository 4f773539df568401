{{- /* The hook that runs `ottla apply` after Helm has installed or changed the release. */}}
{{- /* With --reuse-values, a release of an older chart has no `apply`. */}}
{{- $apply := .Values.apply | default dict }}
{{- if $apply.files }}
{{- $name := include "ottla.name" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "ottla.metadata" (list . "-apply") | nindent 2 }}
data: {{ toJson $apply.files }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "ottla.metadata" (list . "-apply") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation
    helm.sh/hook-output-log-policy: hook-failed
spec:
  # A run can be repeated, and may meet a broker that is restarting.
  backoffLimit: 2
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels: {{ merge (dict "app.kubernetes.io/component" "apply") (include "ottla.selector" . | fromYaml) .Values.podLabels | toJson }}
      annotations: {{ mergeOverwrite (dict) (.Values.podAnnotations | default dict) ((.Values.prepare).podAnnotations | default dict) | toJson }}
    spec:
      {{- include "ottla.podSpec" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      restartPolicy: Never
      terminationGracePeriodSeconds: 1
      containers:
        - name: apply
          {{- include "ottla.container" . | nindent 10 }}
          command:
            - bash
            - /etc/ottla/chart/pod.sh
            - apply
            - {{ quote .Values.replicas }}
            {{- if $apply.prune }}
            - --prune
            {{- end }}
            {{- if $apply.allowDataLoss }}
            - --yes
            {{- end }}
          env:
            {{- range $variable, $from := $apply.passwords }}
            - {name: {{ quote $variable }}, valueFrom: {secretKeyRef: {{ toJson $from }} }}
            {{- end }}
            {{- include "ottla.env" . | nindent 12 }}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {cpu: "1", memory: 512Mi}
          volumeMounts:
            - {name: apply, mountPath: /etc/ottla/apply, readOnly: true}
            {{- include "ottla.volumeMounts" . | nindent 12 }}
      volumes:
        - name: apply
          configMap: {name: {{ $name }}-apply}
        {{- include "ottla.volumes" (dict "root" . "configMap" $name "optional" false) | nindent 8 }}
{{- end }}
