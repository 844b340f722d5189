{{- /* What the schema cannot express. */ -}}
{{- $v := .Values }}
{{- $name := include "gossamer.name" . }}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$" $name) }}
{{- fail (printf "the name %q must begin with a letter, and have at most 40 letters, digits and hyphens: set fullnameOverride" $name) }}
{{- end }}
{{- if has $name (list "y" "n" "yes" "no" "on" "off" "true" "false" "null") }}
{{- fail (printf "YAML does not read the name %q as text: set fullnameOverride" $name) }}
{{- end }}
{{- /* .Release is the only map that the subcharts of a release share. */}}
{{- $nameKey := print "gossamer/" $name }}
{{- with get .Release $nameKey }}
{{- if ne .path $.Template.BasePath }}
{{- fail (printf "the subcharts %s and %s would both be named %s: set nameOverride to its alias in each one that is not installed under that name" $.Chart.Name .alias $name) }}
{{- end }}
{{- end }}
{{- $_ := set .Release $nameKey (dict "alias" .Chart.Name "path" .Template.BasePath) }}
{{- if eq $v.topology "group" }}
{{- if eq $v.durability "async" }}
{{- fail "a group cannot have durability async: set durability=quorum" }}
{{- end }}
{{- if not $v.persistence.enabled }}
{{- fail "a group needs persistence.enabled" }}
{{- end }}
{{- else if eq $v.durability "quorum" }}
{{- if or (eq $v.topology "standalone") (lt (int (get $v $v.topology).replicas) 2) }}
{{- fail "durability quorum needs the topology sentinel or cluster, with sentinel.replicas or cluster.replicas of at least 2" }}
{{- end }}
{{- if gt (int (get $v $v.topology).replicas) 8 }}
{{- fail "durability quorum allows at most 8 replicas" }}
{{- end }}
{{- if not $v.persistence.enabled }}
{{- fail "durability quorum needs persistence.enabled" }}
{{- end }}
{{- end }}
{{- range $text := list $v.config $v.sentinel.config }}
{{- with regexFind "(?mi)^[ \t]*(requirepass|(master|primary)(auth|user)|aclfile|(replica|slave)(of|-priority)|(tls-)?port|daemonize|dir|durability|group-(members|name|sentinel-port)|cluster-enabled|cluster-config-file)[ \t]" $text }}
{{- fail (printf "config: `%s` is set by the chart" (trim .)) }}
{{- end }}
{{- end }}
{{- $needed := list "auth" "info" }}
{{- if ne $v.topology "standalone" }}
{{- $needed = concat $needed (list "ping" "psync" "replconf") }}
{{- end }}
{{- if eq $v.topology "cluster" }}
{{- $needed = concat $needed (list "client" "cluster") }}
{{- else if eq $v.topology "group" }}
{{- $needed = append $needed "config" }}
{{- else if eq $v.topology "sentinel" }}
{{- $needed = concat $needed (list "config" "role" "sentinel") }}
{{- /* The Sentinels need these for a failover, and can be told the new names. */}}
{{- range list "client" "slaveof" "multi" "exec" "publish" "subscribe" }}
{{- if not (regexMatch (printf "(?mi)^[ \t]*sentinel[ \t]+rename-command[ \t]+\\S+[ \t]+%s[ \t]" .) $v.sentinel.config) }}
{{- $needed = append $needed . }}
{{- end }}
{{- end }}
{{- end }}
{{- with regexFind (printf "(?mi)^[ \t]*rename-command[ \t]+[\"']?(%s)[\"']?[ \t]" (join "|" $needed)) (print $v.config "\n" $v.sentinel.config) }}
{{- fail (printf "config: `%s`: the pods need this command; deny it to your applications in auth.users" (trim .)) }}
{{- end }}
{{- if and (hasKey $v "enabled") (not $v.enabled) }}
{{- fail "enabled=false works only as the `condition` of a dependency in a parent chart" }}
{{- end }}
{{- if and $v.nameOverride $v.fullnameOverride }}
{{- fail "set either nameOverride or fullnameOverride" }}
{{- end }}
{{- if and $v.auth.existingSecretKey (not $v.auth.existingSecret) }}
{{- fail "auth.existingSecretKey needs auth.existingSecret" }}
{{- end }}
{{- if and $v.tls.issuerRef (or $v.tls.existingSecret (not $v.tls.enabled)) }}
{{- fail "tls.issuerRef needs tls.enabled, and no tls.existingSecret" }}
{{- end }}
{{- if and $v.templateOnly (not $v.auth.existingSecret) }}
{{- fail "with templateOnly, each rendering would generate new passwords: set auth.existingSecret" }}
{{- end }}
{{- if and $v.templateOnly $v.tls.enabled (not (or $v.tls.existingSecret $v.tls.issuerRef)) }}
{{- fail "with templateOnly, each rendering would generate a new CA: set tls.existingSecret or tls.issuerRef" }}
{{- end }}
{{- if $v.auth.existingSecret }}
{{- range $user := append (values $v.auth.users) $v.auth }}
{{- if or $user.password $user.previousPassword }}
{{- fail "with auth.existingSecret, passwords belong into that Secret" }}
{{- end }}
{{- end }}
{{- end }}
{{- if and (or $v.tls.existingSecret $v.tls.authClients) (not $v.tls.enabled) }}
{{- fail "tls.existingSecret and tls.authClients need tls.enabled" }}
{{- end }}
{{- if and (or $v.metrics.serviceMonitor.enabled $v.metrics.prometheusRule.enabled) (not $v.metrics.enabled) }}
{{- fail "metrics.serviceMonitor and metrics.prometheusRule need metrics.enabled" }}
{{- end }}
{{- if ne (eq $v.backup.mode "none") (empty $v.backup.store) }}
{{- fail "backups need both backup.store and backup.mode (scheduled or continuous)" }}
{{- end }}
{{- if and (or $v.restore.to $v.restore.system) (not $v.restore.from) }}
{{- fail "restore.to and restore.system need restore.from" }}
{{- end }}
{{- if and .Release.IsInstall $v.backup.store (hasPrefix (printf "%s/" (trimSuffix "/" $v.backup.store)) (printf "%s/" $v.restore.from)) }}
{{- fail "a backup of the empty release could become the one that is restored: turn backups to this store on afterwards" }}
{{- end }}
{{- with ($v.standby).remote }}
{{- if and .seeds (not .existingSecret) }}
{{- fail "standby.remote.seeds needs standby.remote.existingSecret, with the password of that site" }}
{{- end }}
{{- if or (and .tlsSecret (not .tls)) (and .clientCertificate (not .tlsSecret)) }}
{{- fail "standby.remote.tlsSecret needs standby.remote.tls, and clientCertificate needs tlsSecret" }}
{{- end }}
{{- if and .seeds $.Release.IsInstall $v.restore.from }}
{{- fail "a restore needs a release that belongs to no pair: set standby.remote.seeds afterwards" }}
{{- end }}
{{- end }}
