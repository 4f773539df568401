# shellcheck shell=bash
# Translates the files and TLS variables of Bitnami's image into KAFKA_ variables. The server reads its accounts itself.

BITNAMI_CONFIG=/opt/bitnami/kafka/config

# NAME_FILE names a file with the value of NAME.
read_secret_files() {
    local name file
    for name in KAFKA_{CLIENT_USERS,CLIENT_PASSWORDS,CERTIFICATE_PASSWORD} KAFKA_{INTER_BROKER,CONTROLLER}_{USER,PASSWORD}; do
        file=${name}_FILE
        [ -r "${!file-}" ] || continue
        export "$name=$(<"${!file}")"
        unset "$file"
    done
}

use_default_jaas_file() {
    local property=java.security.auth.login.config
    if [[ -e $BITNAMI_CONFIG/kafka_jaas.conf && ${KAFKA_OPTS-} != *$property* ]]; then
        export KAFKA_OPTS="${KAFKA_OPTS-} -D$property=$BITNAMI_CONFIG/kafka_jaas.conf"
    fi
}

# Sets KAFKA_SSL_$1, unless it has a value or $2 is empty.
ssl_default() {
    local name=KAFKA_SSL_$1
    [[ -n ${!name-} || -z $2 ]] || export "$name=$2"
}

# Uses the key store in config/certs, unless a variable names another one.
use_certificates() {
    local certs=$BITNAMI_CONFIG/certs type=${KAFKA_TLS_TYPE:-JKS} password=${KAFKA_CERTIFICATE_PASSWORD-} name listener
    compgen -e | grep -qE '^(KAFKA|OTTLA)_.*SSL_KEYSTORE_(LOCATION|KEY)$' && return
    [ -e "$certs/kafka.keystore.${type,,}" ] || return
    if [ "${type^^}" = PEM ]; then
        ssl_default KEYSTORE_CERTIFICATE_CHAIN "$(<"$certs/kafka.keystore.pem")"
        ssl_default KEYSTORE_KEY "$(<"$certs/kafka.keystore.key")"
    else
        ssl_default KEYSTORE_LOCATION "$certs/kafka.keystore.jks"
        ssl_default KEYSTORE_PASSWORD "$password"
        ssl_default TRUSTSTORE_PASSWORD "$password"
    fi
    ssl_default KEY_PASSWORD "$password"
    ssl_default KEYSTORE_TYPE "${type^^}"
    ssl_default TRUSTSTORE_TYPE "${type^^}"
    ssl_default TRUSTSTORE_LOCATION "${KAFKA_TLS_TRUSTSTORE_FILE:-$certs/kafka.truststore.${type,,}}"
    ssl_default CLIENT_AUTH "${KAFKA_TLS_CLIENT_AUTH:-required}"
    unset KAFKA_CERTIFICATE_PASSWORD KAFKA_TLS_{TYPE,TRUSTSTORE_FILE,CLIENT_AUTH}
    for name in $(compgen -e KAFKA_TLS_); do
        [[ $name =~ ^KAFKA_TLS_(.+)_CLIENT_AUTH$ ]] || continue
        listener=${BASH_REMATCH[1]}
        export "KAFKA_LISTENER_NAME_${listener//_/__}_SSL_CLIENT_AUTH=${!name}"
        unset "$name"
    done
}
