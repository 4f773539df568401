#!/bin/bash
# What the chart's containers run: pod.sh serve | wait-until-may-stop DELAY SECONDS | prepare REPLICAS |
# apply REPLICAS [OPTION]… | recover [OPTION]…
# Values arrive as variables, arguments and files; Helm does not template this script.
set -euo pipefail

chart=/etc/ottla/chart
secrets=/etc/ottla/secrets
run=/run/ottla
# The tiebreaker's id is above that of every broker.
node=${CHART_TIEBREAKER:+1000}
node=${node:-${CHART_POD##*-}}

fail() {
    echo "error: $*" >&2
    exit 1
}

# Fills `settings` with the arguments that differ between brokers. The controllers are among them because
# they depend on the number of brokers, and a change of server.properties restarts every pod.
settings_of() {
    local id=$1
    local host=$CHART_NAME-$id.$CHART_DOMAIN
    local advertised=INTERNAL://$host:9092,CONTROLLER://$host:9093
    if [[ -v CHART_EXTERNAL_HOST ]]; then
        local port=9094
        [[ -v CHART_NODE_PORT ]] && port=$((CHART_NODE_PORT + 1 + id))
        advertised+=,EXTERNAL://${CHART_EXTERNAL_HOST/'{id}'/$id}:$port
    fi
    settings=(--set "node.id=$id")
    if [[ -v CHART_TIEBREAKER ]]; then
        advertised=CONTROLLER://$CHART_POD.$CHART_DOMAIN:9093
        settings+=(--set process.roles=controller --set listeners=CONTROLLER://:9093 --set ottla.console=off)
        settings+=(--set ottla.schema.registry.listener= --set ottla.iceberg.catalog.listener= --set ottla.rest.listener=)
    fi
    settings+=(--set "advertised.listeners=$advertised")
    settings+=(--set "controller.quorum.bootstrap.servers=$(<"$chart/controllers")")
    if [[ -v CHART_ZONE ]]; then
        [[ -n $CHART_ZONE ]] || fail "zones.enabled is set, but pod $CHART_POD lacks the label named in zones.podLabel." \
            "Kubernetes 1.35 and later copy topology.kubernetes.io/zone from the node: check the version and the node's labels"
        settings+=(--set "broker.rack=$CHART_ZONE")
    fi
}

# Writes the passwords of the given users where server.properties and client.properties refer to them.
write_accounts() {
    local user password line="org.apache.kafka.common.security.scram.ScramLoginModule required"
    for user in "$@"; do
        # During an upgrade that removes a user, a pod of the old revision can restart without the password.
        [[ -e $secrets/users/$user ]] || continue
        password=$(<"$secrets/users/$user")
        [[ $user == admin ]] && printf %s "$password" >"$run/admin-password"
        password=${password//\\/\\\\}
        line+=" user_$user=\"${password//\"/\\\"}\""
    done
    printf '%s;' "$line" >"$run/jaas"
}

# The broker reloads a key store that changes, but needs the key and the certificate in one file.
write_key_store() {
    { cat "$secrets/tls/tls.key" && echo && cat "$secrets/tls/tls.crt"; } >"$run/keystore.new" || return
    cmp -s "$run/keystore.new" "$run/keystore.pem" || mv "$run/keystore.new" "$run/keystore.pem"
}

is_stopped() {
    grep -qsx "$node" "$chart/stopped-brokers"
}

# Answers /livez in the broker's place, and 404 otherwise: the pod is live, not ready, and may stop. Removing the
# probe instead would change the pod template, and restart every broker. Perl is part of every Debian.
answer_probes() {
    exec perl -MIO::Socket::IP -e '
        $SIG{PIPE} = $SIG{CHLD} = "IGNORE";
        my @options = (LocalPort => 9644, Listen => 16, ReuseAddr => 1);
        my $server = IO::Socket::IP->new(LocalHost => "::", V6Only => 0, @options)
            || IO::Socket::IP->new(LocalHost => "0.0.0.0", @options) || die "cannot listen on port 9644: $@\n";
        while (1) {
            my $client = $server->accept or next;
            next if fork // 1;
            close $server;
            alarm 5;
            local $/ = "\r\n\r\n";
            my $status = <$client> =~ m{^GET /livez } ? "200 OK" : "404 Not Found";
            print $client "HTTP/1.0 $status\r\nContent-Length: 0\r\n\r\n";
            exit;
        }'
}

# Keeps the container running without the broker, so that `kubectl exec` can work on its volume.
wait_while_stopped() {
    echo "the broker stays stopped until its id is removed from stoppedBrokers"
    # The container's first process ignores signals that it does not handle.
    trap 'exit 0' TERM
    answer_probes &
    local responder=$!
    while is_stopped; do
        sleep 1 # Paces a poll
    done
    kill "$responder"
    wait "$responder" || true
}

configure_broker() {
    local users
    settings_of "$node"
    read -ra users <<<"${CHART_USERS-}"
    write_accounts "${users[@]}"
    [[ ! -e $secrets/tls/tls.key ]] || write_key_store
}

recover() {
    settings_of "$node"
    exec ottla cluster recover --config "$chart/server.properties" "${settings[@]}" "$@"
}

serve() {
    configure_broker
    if is_stopped; then
        wait_while_stopped
        # The ConfigMap and the Secrets may have changed meanwhile.
        configure_broker
    fi
    if [[ -e $secrets/tls/tls.key ]]; then
        while sleep 10; do write_key_store || true; done &
    fi
    exec ottla serve --config "$chart/server.properties" "${settings[@]}"
}

# Succeeds if the broker answers that it must keep running. One that does not answer is not waited for.
is_needed() {
    local host status=
    for host in 127.0.0.1 ::1; do
        {
            printf 'GET /may-stop HTTP/1.0\r\n\r\n' >&3
            read -r -t 15 _ status _ <&3 || true
        } 3<>"/dev/tcp/$host/9644" && break
    done
    [[ $status == 503 ]]
}

# The wait is bounded because the last brokers of an uninstalled release never get a yes.
wait_until_may_stop() {
    local delay=$1 limit=$2
    # Clients need time to reconnect to the previous broker. minReadySeconds would not delay an eviction.
    sleep "$delay"
    while is_needed; do
        ((SECONDS < delay + limit)) || fail "stopping after $limit s although partitions still need this broker: see \`ottla cluster health\`"
        sleep 1 # Paces a poll
    done
}

check_settings() {
    local entry
    for entry in $CHART_REQUIRED_KEYS; do
        grep -qs . "$secrets/${entry#*:}" || fail "the Secret ${entry%%:*} is missing, or its key ${entry##*/} is missing or empty"
    done
    if [[ -d $secrets/mirrors ]]; then
        grep -qs . "$secrets"/mirrors/*.properties || fail "the Secret in mirroring.existingSecret is missing, or has no key NAME.properties"
    fi
    settings_of 0
    write_accounts admin
    # Generated Secrets do not exist before the installation, so temporary ones take their place.
    if [[ ! -e $secrets/cluster/cluster.secret ]]; then
        ottla cluster secret "$run/cluster.secret" &>/dev/null
        settings+=(--set "ottla.cluster.secret.file=$run/cluster.secret")
    fi
    if [[ -e $secrets/tls/tls.key ]]; then
        write_key_store
    elif [[ -d $secrets/tls ]]; then
        ottla cert dev --dir "$run/certs" &>/dev/null
        cp "$run/certs/broker.pem" "$run/keystore.pem"
        settings+=(--set "ssl.truststore.location=$run/certs/ca.pem")
    fi
    ottla config check "$chart/server.properties" "${settings[@]}"
}

# A volume ties its broker to a zone, so the scheduler would never again place a pod of a zone that has too many.
check_zones_stay_even() {
    local wanted=$1 brokers=$2 id zone fullest='' emptiest=''
    local -A remaining=()
    while IFS=$'\t' read -r id _ zone _; do
        [[ ${zone:--} == - ]] || remaining[$zone]=$((${remaining[$zone]-0} + (id < wanted)))
    done <<<"$brokers"
    for zone in "${!remaining[@]}"; do
        [[ -n $fullest && ${remaining[$zone]} -le ${remaining[$fullest]} ]] || fullest=$zone
        [[ -n $emptiest && ${remaining[$zone]} -ge ${remaining[$emptiest]} ]] || emptiest=$zone
    done
    [[ -n $fullest ]] || return 0
    local most=${remaining[$fullest]} fewest=${remaining[$emptiest]}
    ((most - fewest <= 1)) || fail "scaling to $wanted brokers would leave $most in $fullest and $fewest in $emptiest," \
        "so a restarted pod would stay Pending: choose another number, or set zones.spread=preferred"
}

# Runs before Helm changes anything, so a failure leaves the running release as it is.
prepare() {
    local wanted=$1 current=${CHART_CURRENT_REPLICAS-} brokers ids id address state liveness
    check_settings
    [[ -n $current ]] || return 0

    export OTTLA_COMMAND_CONFIG=$chart/client.properties
    # An unreachable cluster must not prevent the upgrade that fixes it.
    brokers=$(ottla broker list --format tsv --timeout 20s) || brokers=
    while IFS=$'\t' read -r id address _ state liveness _; do
        # Only the address of a running broker counts.
        [[ $liveness != down ]] || address=-
        if [[ $state == leaving ]] && ((id < wanted)); then
            # An earlier scale-down was interrupted, or has only just ended. In that case the cluster
            # may unregister the broker first.
            ottla broker resume "$id" || [[ $address == - ]]
        elif [[ $address == "$CHART_NAME-$id.$CHART_DOMAIN:9092" ]] && ((id >= current)); then
            # `kubectl scale` has added this broker.
            current=$((id + 1))
        fi
    done <<<"$brokers"
    if ((wanted < current)); then
        [[ -z ${CHART_EVEN_ZONES-} ]] || check_zones_stay_even "$wanted" "$brokers"
        mapfile -t ids < <(seq "$wanted" $((current - 1)))
        echo "scaling from $current to $wanted brokers: removing ${ids[*]}"
        # A pod that was never scheduled has never joined.
        exec ottla broker remove "${ids[@]}" --yes --wait --if-exists
    fi
}

# Helm starts this without waiting for the brokers, and a topic's replicas need them.
apply() {
    local wanted=$1 brokers
    write_accounts admin
    export OTTLA_COMMAND_CONFIG=$chart/client.properties
    until brokers=$(ottla broker list --format tsv --timeout 10s) && (($(cut -f 5 <<<"$brokers" | grep -cvx down) >= wanted)); do
        ((SECONDS < 600)) || fail "fewer than $wanted brokers are running after 10 minutes, so apply.files was not applied"
        sleep 1 # Paces a poll
    done
    exec ottla apply /etc/ottla/apply --update-passwords "${@:2}"
}

case ${1-} in
    serve) serve ;;
    wait-until-may-stop) wait_until_may_stop "$2" "$3" ;;
    prepare) prepare "$2" ;;
    apply) apply "${@:2}" ;;
    recover) recover "${@:2}" ;;
    *) fail "unknown command: ${1-}" ;;
esac
