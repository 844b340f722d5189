{{/*
A pod's metadata and spec, with the values of its role applied. A list: the root context, the role, the suffix of the
component's name, and the YAML of what is particular to the pod. Its first container is the main one.
*/}}
{{- define "gossamer.pod" -}}
{{- $ := first . -}}
{{- $roleName := index . 1 -}}
{{- $suffix := index . 2 -}}
{{- $pod := fromYaml (last .) -}}
{{- with $pod.Error }}{{ fail . }}{{ end -}}
{{- $common := pick $.Values "podLabels" "podAnnotations" "nodeSelector" "tolerations" "affinity" "priorityClassName" "podSecurityContext" "containerSecurityContext" "extraEnv" "extraVolumes" "extraVolumeMounts" -}}
{{- if ne $roleName "server" -}}
{{- /* A rule that separates the servers would leave no node for the other pods. */ -}}
{{- $_ := set $common "affinity" (omit ($common.affinity | default dict) "podAntiAffinity") -}}
{{- end -}}
{{- $restricted := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) -}}
{{- $role := include "gossamer.merged" (list (dict "containerSecurityContext" $restricted) $common (get ($.Values.roles | default dict) $roleName)) | fromJson -}}

{{- include "gossamer.dropUnset" $role.podSecurityContext -}}
{{- include "gossamer.dropUnset" $role.containerSecurityContext -}}

{{- $spec := $pod.spec -}}
{{- $_ := set $spec "enableServiceLinks" false -}}
{{- $_ := set $spec "securityContext" ($role.podSecurityContext | default dict) -}}
{{- range $key := list "nodeSelector" "tolerations" "affinity" "priorityClassName" "topologySpreadConstraints" -}}
{{- with get $role $key }}{{ $_ := set $spec $key . }}{{ end -}}
{{- end -}}
{{- if has $roleName (list "server" "sentinel") -}}
{{- include "gossamer.spread" (list $ $suffix $spec) -}}
{{- end -}}
{{- $pullSecrets := list -}}
{{- $global := ($.Values.global).imagePullSecrets | default list -}}
{{- range $secret := concat (kindIs "slice" $global | ternary $global (list $global)) ($.Values.image.pullSecrets | default list) -}}
{{- if kindIs "map" $secret }}{{ $secret = get $secret "name" }}{{ end -}}
{{- if and $secret (kindIs "string" $secret) }}{{ $pullSecrets = append $pullSecrets (dict "name" $secret) }}{{ end -}}
{{- end -}}
{{- with $pullSecrets }}{{ $_ := set $spec "imagePullSecrets" (uniq .) }}{{ end -}}

{{- range $container := concat $spec.containers ($spec.initContainers | default list) -}}
{{- $_ := set $container "securityContext" $role.containerSecurityContext -}}
{{- include "gossamer.dropUnset" ($container.resources).requests -}}
{{- include "gossamer.dropUnset" ($container.resources).limits -}}
{{- include "gossamer.limitRequests" $container.resources -}}
{{- include "gossamer.extend" (list $container "env" "name" $role.extraEnv) -}}
{{- include "gossamer.extend" (list $container "volumeMounts" "mountPath" $role.extraVolumeMounts) -}}
{{- end -}}
{{- $main := first $spec.containers -}}
{{- range $probe, $timings := pick $role "readinessProbe" "livenessProbe" -}}
{{- if hasKey $main $probe -}}
{{- $_ := mergeOverwrite (get $main $probe) $timings -}}
{{- else if $timings -}}
{{- fail (printf "roles.%s.%s: these pods have no such probe" $roleName $probe) -}}
{{- end -}}
{{- end -}}
{{- if and $role.sidecars $spec.restartPolicy -}}
{{- fail (printf "roles.%s.sidecars would keep a job from ending: use initContainers with `restartPolicy: Always`" $roleName) -}}
{{- end -}}
{{- if has $roleName (list "server" "sentinel") -}}
{{- range $role.extraVolumes }}{{ if eq .name "data" }}{{ fail "volumes: `data` is set by the chart" }}{{ end }}{{ end -}}
{{- end -}}
{{- include "gossamer.extend" (list $spec "volumes" "name" $role.extraVolumes) -}}
{{- include "gossamer.extend" (list $spec "containers" "name" $role.sidecars) -}}
{{- include "gossamer.extend" (list $spec "initContainers" "name" $role.initContainers) -}}

metadata: {{- include "gossamer.labelsAndAnnotations" (list $ $suffix (dict "labels" $role.podLabels "annotations" $role.podAnnotations) $pod.metadata) | nindent 2 }}
spec: {{- toYaml $spec | nindent 2 }}
{{- end -}}

{{/* Removes a map's empty strings. They stand for null, which Helm 4 does not pass from a parent's values.yaml to a subchart. */}}
{{- define "gossamer.dropUnset" -}}
{{- range $key, $value := . -}}
{{- if eq (toJson $value) `""` }}{{ $_ := unset $ $key }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* Appends to a list in a map. A list: the map, the list's key, the field that identifies an item, and the items. */}}
{{- define "gossamer.extend" -}}
{{- $map := first . -}}
{{- $key := index . 1 -}}
{{- $field := index . 2 -}}
{{- $own := get $map $key | default list -}}
{{- with last . -}}
{{- range $item := . -}}
{{- range $own -}}
{{- if eq (get . $field) (get $item $field) }}{{ fail (printf "%s: `%s` is set by the chart" $key (get . $field)) }}{{ end -}}
{{- end -}}
{{- end -}}
{{- $_ := set $map $key (concat $own .) -}}
{{- end -}}
{{- end -}}

{{/* Lowers each request in a container's resources to its limit, so that a small limit works with the default request. */}}
{{- define "gossamer.limitRequests" -}}
{{- $requests := (.).requests | default dict -}}
{{- range $resource, $limit := (.).limits -}}
{{- if and $limit (get $requests $resource) -}}
{{- if gt (include "gossamer.number" (get $requests $resource) | float64) (include "gossamer.number" $limit | float64) -}}
{{- $_ := set $requests $resource $limit -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/*
Adds the rules that spread a StatefulSet. A list: the root context, the suffix, and the pod's spec.
Zones are an anti-affinity: with a spread constraint for them, the scheduler would not rank nodes that have no zone.
*/}}
{{- define "gossamer.spread" -}}
{{- $v := (first .).Values -}}
{{- $spec := last . -}}
{{- $peers := dict "matchLabels" (dict "app" (print (include "gossamer.name" (first .)) (index . 1))) -}}
{{- if not $spec.topologySpreadConstraints -}}
{{- $when := $v.whenUnsatisfiable | default (has $v.topology (list "group" "cluster") | ternary "DoNotSchedule" "ScheduleAnyway") -}}
{{- $_ := set $spec "topologySpreadConstraints" (list (dict "maxSkew" 1 "topologyKey" $v.topologyKey "whenUnsatisfiable" $when "nodeTaintsPolicy" "Honor" "labelSelector" $peers)) -}}
{{- end -}}
{{- $node := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $peers -}}
{{- $terms := dict -}}
{{- with hasKey $v "zoneKey" | ternary $v.zoneKey "topology.kubernetes.io/zone" -}}
{{- $zone := dict "topologyKey" . "labelSelector" $peers -}}
{{- $_ := set $terms "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 50 "podAffinityTerm" $node) (dict "weight" 10 "podAffinityTerm" $zone)) -}}
{{- end -}}
{{- if $v.onePodPerNode -}}
{{- $_ := set $terms "requiredDuringSchedulingIgnoredDuringExecution" (list $node) -}}
{{- end -}}
{{- $affinity := $spec.affinity | default dict -}}
{{- $rules := $affinity.podAntiAffinity | default dict -}}
{{- range $kind, $added := $terms -}}
{{- $_ := set $rules $kind (concat (get $rules $kind | default list) $added) -}}
{{- $_ := set $spec "affinity" (set $affinity "podAntiAffinity" $rules) -}}
{{- end -}}
{{- end -}}

{{/* A registry replaces the one that the repository names. */}}
{{- define "gossamer.image" -}}
{{- $image := .Values.image -}}
{{- $repository := $image.repository -}}
{{- with include "gossamer.globalString" (list . "imageRegistry") | default $image.registry -}}
{{- $registry := printf "%s/" (trimSuffix "/" .) -}}
{{- $repository = print $registry (regexReplaceAll "^(localhost|[^/]*[.:][^/]*)/" (trimPrefix $registry $repository) "") -}}
{{- end -}}
{{- $repository }}:{{ $image.tag | default .Chart.AppVersion }}{{ with $image.digest }}@{{ . }}{{ end -}}
{{- end -}}

{{/* Each name of an object is a whole value here, and nowhere else in a pod, so that kustomize can rename it. */}}
{{- define "gossamer.container" -}}
{{- $name := include "gossamer.name" . -}}
image: {{ include "gossamer.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
env:
  - {name: PYTHONUNBUFFERED, value: "1"}
  - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
  - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
  - {name: NAME, value: {{ $name }}}
  - {name: NODES_SERVICE, value: {{ $name }}-nodes}
  {{- if eq .Values.topology "sentinel" }}
  - {name: SENTINEL_NAME, value: {{ $name }}-sentinel}
  - {name: SENTINEL_SERVICE, value: {{ $name }}-sentinels}
  {{- end }}
{{- end -}}

{{/* For `kubectl exec POD -- gossamer cli`. It keeps the password that the pod started with. */}}
{{- define "gossamer.shellEnv" -}}
- {name: REDISCLI_AUTH, valueFrom: {secretKeyRef: {name: {{ include "gossamer.secret" . }}, key: {{ include "gossamer.secretKey" . | quote }}}}}
{{- end -}}

{{- define "gossamer.probes" -}}
readinessProbe:
  httpGet: {path: /ready, port: status}
  periodSeconds: {{ eq .Values.topology "group" | ternary 1 3 }}
  timeoutSeconds: 5
  failureThreshold: 2
livenessProbe:
  httpGet: {path: /live, port: status}
  periodSeconds: 20
  timeoutSeconds: 10
  failureThreshold: 6
{{- end -}}

{{- define "gossamer.mounts" -}}
- {name: config, mountPath: /etc/gossamer, readOnly: true}
- {name: secret, mountPath: /run/secret, readOnly: true}
{{- if .Values.tls.enabled }}
- {name: tls, mountPath: /run/tls, readOnly: true}
{{- end }}
{{- end -}}

{{- define "gossamer.volumes" -}}
- {name: config, configMap: {name: {{ include "gossamer.name" . }}}}
{{- $secret := include "gossamer.secret" . }}
{{- $key := include "gossamer.secretKey" . }}
{{- if eq $key "REDISCLI_AUTH" }}
- {name: secret, secret: {secretName: {{ $secret }}}}
{{- else }}
- name: secret
  projected:
    sources:
      - secret: {name: {{ $secret }}}
      - secret: {name: {{ $secret }}, items: [{key: {{ quote $key }}, path: REDISCLI_AUTH}]}
      - secret: {name: {{ $secret }}, items: [{key: {{ $key }}_PREVIOUS, path: REDISCLI_AUTH_PREVIOUS}], optional: true}
{{- end }}
{{- if .Values.tls.enabled }}
- {name: tls, secret: {secretName: {{ include "gossamer.tlsSecret" . }}}}
{{- end }}
{{- end -}}

{{/* The options of `gossamer pod`. */}}
{{- define "gossamer.podArgs" -}}
- --topology={{ .Values.topology }}
- --user=gossamer.$(NAME).$(POD_NAMESPACE)
- --servers=$(NAME)-{}.$(NODES_SERVICE).$(POD_NAMESPACE).svc
{{- if eq .Values.topology "sentinel" }}
- --sentinels=$(SENTINEL_NAME)-{}.$(SENTINEL_SERVICE).$(POD_NAMESPACE).svc
{{- end }}
{{- if .Values.tls.enabled }}
- --tls=/run/tls
{{- end }}
{{- end -}}

{{/* The target and the connection options of the other tools. */}}
{{- define "gossamer.target" -}}
{{- if eq .Values.topology "sentinel" -}}
sentinel://{{ range $i := until 3 }}{{ if $i }},{{ end }}$(SENTINEL_NAME)-{{ $i }}.$(SENTINEL_SERVICE){{ end }}/{{ .Values.sentinel.primaryName }}
{{- else -}}
$(NAME):6379
{{- end -}}
{{- end -}}

{{- define "gossamer.toolArgs" -}}
- --user=gossamer.$(NAME).$(POD_NAMESPACE)
- --password-file=/run/secret/REDISCLI_AUTH
{{- if .Values.tls.enabled }}
- --cacert=/run/tls/ca.crt
- --cert=/run/tls/tls.crt
- --key=/run/tls/tls.key
{{- end }}
{{- end -}}

{{/* A container that runs a subcommand of `gossamer pod`. A list: the root context, the subcommand, and its options. */}}
{{- define "gossamer.taskContainer" -}}
{{- $ := first . -}}
- name: {{ index . 1 }}
  {{- include "gossamer.container" $ | nindent 2 }}
  command: [gossamer, pod, {{ index . 1 }}]
  args:
    {{- include "gossamer.podArgs" $ | nindent 4 }}
    {{- range slice . 2 }}
    - {{ . }}
    {{- end }}
  resources: {{- toYaml $.Values.metrics.resources | nindent 4 }}
  volumeMounts: {{- include "gossamer.mounts" $ | nindent 4 }}
{{- end -}}

{{/* A pod with only that container. It takes the same list. */}}
{{- define "gossamer.taskPod" -}}
spec:
  automountServiceAccountToken: false
  restartPolicy: Never
  containers: {{- include "gossamer.taskContainer" . | nindent 4 }}
  volumes: {{- include "gossamer.volumes" (first .) | nindent 4 }}
{{- end -}}

{{/* The pod of a backup or a restore. A list: the root context, the suffix, and the arguments of `gossamer`. */}}
{{- define "gossamer.storePod" -}}
{{- $ := first . -}}
{{- $suffix := index . 1 -}}
spec:
  automountServiceAccountToken: false
  serviceAccountName: {{ $.Values.backup.serviceAccountName | default "default" | quote }}
  {{- if or (eq $suffix "-restore") (eq $.Values.backup.mode "scheduled") }}
  restartPolicy: Never
  {{- end }}
  {{- if eq $suffix "-restore" }}
  initContainers: {{- include "gossamer.taskContainer" (list $ "test" "--service=$(NAME)") | nindent 4 }}
  {{- end }}
  containers:
    - name: {{ trimPrefix "-" $suffix }}
      {{- include "gossamer.container" $ | nindent 6 }}
      {{- with $.Values.backup.existingSecret }}
      envFrom:
        - secretRef: {name: {{ . | quote }}}
      {{- end }}
      command: [gossamer]
      args:
        {{- last . | toYaml | nindent 8 }}
        {{- include "gossamer.toolArgs" $ | nindent 8 }}
        {{- if $.Values.backup.encryptionSecret }}
        - --key-file=/run/encryption/key
        {{- end }}
      resources: {{- toYaml $.Values.backup.resources | nindent 8 }}
      volumeMounts:
        {{- include "gossamer.mounts" $ | nindent 8 }}
        - {name: tmp, mountPath: /tmp}
        {{- if $.Values.backup.encryptionSecret }}
        - {name: encryption, mountPath: /run/encryption, readOnly: true}
        {{- end }}
  volumes:
    {{- include "gossamer.volumes" $ | nindent 4 }}
    - {name: tmp, emptyDir: {}}
    {{- with $.Values.backup.encryptionSecret }}
    - {name: encryption, secret: {secretName: {{ . | quote }}}}
    {{- end }}
{{- end -}}
