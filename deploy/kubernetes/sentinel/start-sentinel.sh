# Starts a Sentinel. Its file is built at every start: settings from the ConfigMap and the Secret, and from the
# previous file what the Sentinel has learned or promised (its id, epochs, the primary, replicas, other Sentinels).
set -eu
umask 077

domain=$POD_NAMESPACE.svc
file=/data/sentinel.conf
primary=redis-0.redis-nodes.$domain
state=
if [ -e "$file" ]; then
    # Host names without a namespace get this one.
    previous=$(sed -E "s/(\.redis-(nodes|sentinels)) /\1.$domain /" "$file")
    primary=$(printf '%s\n' "$previous" | awk '$1 == "sentinel" && $2 == "monitor" && $3 == "mymaster" { print $4 }')
    state=$(printf '%s\n' "$previous" | sed -En '/^sentinel (myid|current-epoch|(config-epoch|leader-epoch|known-[a-z]+) mymaster) /p')
fi

password=$(printf %s "$REDISCLI_AUTH" | sed 's/[\\"]/\\&/g')
cat > "$file.new" <<END
$(sed "s/ PRIMARY / $primary /" /etc/gossamer/sentinel.conf)
sentinel announce-ip $POD_NAME.redis-sentinels.$domain
requirepass "$password"
sentinel sentinel-pass "$password"
sentinel auth-pass mymaster "$password"
$state
END
sync "$file.new"
mv "$file.new" "$file"
exec gossamer sentinel "$file"
