# Starts a server in the role that a majority of the Sentinels agrees on. Until they agree it waits: a server that
# guessed could become a second primary. In a new group they all name the first pod.
set -eu

domain=$POD_NAMESPACE.svc

# Prints the name of the pod that each reachable Sentinel takes for the primary.
answers() {
    for ordinal in $(seq 0 $((SENTINELS - 1))); do
        timeout 20 gossamer cli -e -h "redis-sentinel-$ordinal.redis-sentinels.$domain" -p 26379 \
            sentinel get-master-addr-by-name mymaster | sed -n '1s/\.redis-nodes.*//p' &
    done
    wait
}

until primary=$(answers | sort | uniq -c | awk -v all="$SENTINELS" '2 * $1 > all { print $2 }') && [ -n "$primary" ]; do
    echo "waiting for a majority of the $SENTINELS Sentinels to name the primary" >&2
    sleep 2
done

[ "$primary" = "$POD_NAME" ] || set -- --replicaof "$primary.redis-nodes.$domain" 6379
# The password goes through standard input, where other processes cannot read it.
password=$(printf %s "$REDISCLI_AUTH" | sed 's/[\\"]/\\&/g')
exec gossamer serve /etc/gossamer/server.conf --replica-announce-ip "$POD_NAME.redis-nodes.$domain" "$@" - <<END
requirepass "$password"
masterauth "$password"
END
