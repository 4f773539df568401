{{- /* Refuses values that cannot work together, or with the installed release. Renders nothing. */}}
{{- $name := include "ottla.name" . }}

{{- if not (regexMatch "^[a-z][-a-z0-9]{0,43}$" $name) }}
{{- fail (printf "Services cannot be named after %q: choose a release name that starts with a letter, has no dots and at most 38 characters" $name) }}
{{- end }}
{{- if not .Values.image.repository }}
{{- fail "image.repository is empty: build docker/Dockerfile, push the image to your registry, and name it here" }}
{{- end }}
{{- $hasTiebreaker := not (empty (.Values.tiebreaker).enabled) }}
{{- if and (eq (int .Values.replicas) 2) (not $hasTiebreaker) }}
{{- fail "replicas is 2, but one of two controllers is no majority, so neither broker could fail: install with tiebreaker.enabled=true, or use 1, or 3 and more" }}
{{- end }}
{{- if and (eq (int .Values.replicas) 1) $hasTiebreaker }}
{{- fail "tiebreaker.enabled needs at least two brokers: raise replicas" }}
{{- end }}
{{- range .Values.stoppedBrokers }}
{{- if ge (int .) (int $.Values.replicas) }}
{{- fail (printf "stoppedBrokers has %v, but the highest id is %d: remove it" . (sub $.Values.replicas 1)) }}
{{- end }}
{{- end }}
{{- range $key, $value := .Values.config }}
{{- /* From 2^53 on, a float stands for several integers. A round one, such as 10^18, is taken as written. */}}
{{- if and (kindIs "float64" $value) (or (ge $value 9007199254740992.0) (le $value -9007199254740992.0)) (not (toJson $value | hasSuffix "000000000")) }}
{{- fail (printf "config sets %s to a number that Helm rounds to %s: put it in quotes, or use --set-string" $key (toJson $value)) }}
{{- end }}
{{- end }}
{{- range $key := list "default.replication.factor" "min.insync.replicas" }}
{{- if gt (get $.Values.config $key | int) (int $.Values.replicas) }}
{{- fail (printf "config sets %s=%v, but replicas is %v: lower the setting or add brokers" $key (get $.Values.config $key) $.Values.replicas) }}
{{- end }}
{{- end }}

{{- $managed := list "node.id" "broker.id" "process.roles" "advertised.listeners" "log.dir" "metadata.log.dir" }}
{{- $managed = concat $managed (list "controller.quorum.voters" "controller.quorum.bootstrap.servers" "broker.rack") }}
{{- range include "ottla.managedProperties" . | splitList "\n" }}
{{- $managed = append $managed (splitList "=" . | first) }}
{{- end }}
{{- range $key, $_ := .Values.config }}
{{- if and (eq $key "sasl.enabled.mechanisms") (has $key $managed) }}
{{- fail "config sets sasl.enabled.mechanisms, which the chart derives from its other values: remove it, and for OAUTHBEARER set auth.oauth" }}
{{- end }}
{{- if has $key $managed }}
{{- fail (printf "config sets %s, which the chart derives from its other values: remove it, and see `helm show values`" $key) }}
{{- end }}
{{- end }}
{{- range $key, $_ := merge (include "ottla.selector" . | fromYaml) (include "ottla.nodeSelector" . | fromYaml) }}
{{- if hasKey $.Values.podLabels $key }}
{{- fail (printf "podLabels sets %s, by which the chart selects its pods: remove it" $key) }}
{{- end }}
{{- end }}

{{- if and (not .Values.auth.enabled) (or .Values.auth.users .Values.auth.superUsers .Values.auth.existingSecret) }}
{{- fail "auth has users or a Secret, but clients would not be authenticated: set auth.enabled=true" }}
{{- end }}
{{- if has "ANONYMOUS" .Values.auth.superUsers }}
{{- fail "auth.superUsers has ANONYMOUS, which would let anyone join as a broker: remove it" }}
{{- end }}
{{- $oauth := .Values.auth.oauth | default dict }}
{{- if and $oauth.enabled (not .Values.auth.enabled) }}
{{- fail "auth.oauth is enabled, but clients would not be authenticated: set auth.enabled=true" }}
{{- end }}
{{- if and $oauth.enabled (not (and $oauth.jwksUrl $oauth.issuer $oauth.audience)) }}
{{- fail "auth.oauth needs jwksUrl, issuer and audience, because a provider signs tokens for many applications" }}
{{- end }}
{{- if and (not $oauth.enabled) $oauth.jwksUrl }}
{{- fail "auth.oauth.jwksUrl is set, but no token would be accepted: set auth.oauth.enabled=true" }}
{{- end }}
{{- with .Values.console }}
{{- if and (not .enabled) (or (.ingress).enabled (.oidc).issuer) }}
{{- fail "console has an Ingress or single sign-on, but is off: set console.enabled=true" }}
{{- end }}
{{- if and (not $.Values.auth.enabled) (or (.ingress).enabled (.oidc).issuer) }}
{{- fail "console.ingress and console.oidc need a cluster with users: set auth.enabled=true" }}
{{- end }}
{{- if and (.ingress).enabled (not .ingress.host) }}
{{- fail "console.ingress.host is empty: set it to the name that browsers use, such as kafka.example.com" }}
{{- end }}
{{- if ne (empty (.oidc).issuer) (empty (.oidc).clientId) }}
{{- fail "console.oidc needs both issuer and clientId: set both, or neither" }}
{{- end }}
{{- if and (.oidc).issuer (ne (.oidc.token | default "access") "id") (not $oauth.enabled) }}
{{- fail "console.oidc needs a listener that validates its access tokens: set auth.oauth, or console.oidc.token=id" }}
{{- end }}
{{- end }}
{{- with (.Values.apply).files }}
{{- range $file, $text := . }}
{{- if not (regexMatch "^[-._a-zA-Z0-9]+$" $file) }}
{{- fail (printf "apply.files has %q, which cannot be a ConfigMap's key: use a name without directories or spaces, also in `file:`" $file) }}
{{- end }}
{{- if contains "\x00" $text }}
{{- fail (printf "apply.files has %q in UTF-16 or another encoding that Helm damages: save it as UTF-8" $file) }}
{{- end }}
{{- end }}
{{- if not (regexMatch "(?mi)\\.ya?ml$" (keys . | join "\n")) }}
{{- fail "apply.files has no name that ends with .yaml or .yml, so nothing would be applied: rename the file" }}
{{- end }}
{{- end }}
{{- if and (not .Values.tls.enabled) .Values.tls.existingSecret }}
{{- fail "tls.existingSecret is set, but traffic would not be encrypted: set tls.enabled=true" }}
{{- end }}
{{- with .Values.external }}
{{- if and .enabled (not .host) }}
{{- fail "external.host is empty: set it to the name that clients use, such as kafka-{id}.example.com" }}
{{- end }}
{{- if and .enabled (eq .type "LoadBalancer") (not (contains "{id}" .host)) }}
{{- fail "external.host has no {id}, but each broker has its own load balancer: use a name such as kafka-{id}.example.com" }}
{{- end }}
{{- if and .enabled (eq .type "NodePort") .loadBalancerSourceRanges }}
{{- fail "external.loadBalancerSourceRanges does not restrict a NodePort: use type LoadBalancer, or remove the ranges and restrict the ports in the nodes' firewall" }}
{{- end }}
{{- if and .enabled (not .allowInsecure) (not (and $.Values.tls.enabled $.Values.auth.enabled)) }}
{{- fail "external.enabled would expose an unprotected cluster: set tls.enabled and auth.enabled, or external.allowInsecure on a private network" }}
{{- end }}
{{- end }}
{{- if and (or .Values.monitoring.podMonitor .Values.monitoring.alerts) (not (.Capabilities.APIVersions.Has "monitoring.coreos.com/v1")) }}
{{- fail "monitoring.podMonitor and monitoring.alerts need the Prometheus Operator: install it, or give `helm template` --api-versions monitoring.coreos.com/v1" }}
{{- end }}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $installed := get .metadata.annotations "ottla/fixed-values" | fromJson }}
{{- range $key, $wanted := $.Values.storage }}
{{- $current := dig "storage" $key $wanted $installed }}
{{- if ne $current $wanted }}
{{- fail (printf "storage.%s cannot change from %q to %q, because a StatefulSet's volume template is fixed: see \"Enlarge the volumes\" in docs/kubernetes.md" $key $current $wanted) }}
{{- end }}
{{- end }}
{{- if ne (dig "tiebreaker" false $installed) $hasTiebreaker }}
{{- fail "tiebreaker.enabled cannot change in an upgrade, because the tiebreaker is one of the three controllers" }}
{{- end }}
{{- $protocol := include "ottla.protocol" $ }}
{{- if ne (dig "protocol" $protocol $installed) $protocol }}
{{- fail (printf "tls.enabled and auth.enabled cannot change in a rolling upgrade (from %s to %s): uninstall and install again, which keeps the volumes" $installed.protocol $protocol) }}
{{- end }}
{{- end }}
