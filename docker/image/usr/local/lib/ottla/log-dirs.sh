# shellcheck shell=bash
# Chooses the log directories for ottla-server, so that the data is in the volume that the replaced image used.
# Invariant: a default directory that has data is not left for another one.

# Where Confluent's and Bitnami's images keep their data. A volume may be mounted there or above.
VENDOR_DIRS=(/var/lib/kafka/data /bitnami/kafka/data)
# Where Apache's image keeps it, without and with variables.
APACHE_DIRS=(/tmp/kraft-combined-logs /tmp/kafka-logs)

# Whether a volume is mounted at a directory or above it. A mounted /tmp is scratch space.
is_in_volume() {
    local point
    while read -r _ _ _ _ point _; do
        [[ $point != /tmp && $1/ == "$point"/* ]] && return 0
    done </proc/self/mountinfo
    return 1
}

# The directory itself, or else its closest parent that exists.
existing_part() {
    local path=$1
    until [ -e "$path" ]; do path=$(dirname -- "$path"); done
    echo "$path"
}

# The last value of a key in the properties on stdin.
last_value() { tr -d '\r' | sed -En "s/^[[:blank:]]*$1[[:blank:]]*[=:][[:blank:]]*//p" | tail -n 1; }

# Sets `log_dirs` from the image's default, and the user's log.dirs and log.dir, which may be empty.
choose_log_dirs() {
    local default=$1 plural=$2 single=$3 directory volume='' kept=''
    for directory in "${VENDOR_DIRS[@]}" "${APACHE_DIRS[@]}"; do
        [ -z "$volume" ] && is_in_volume "$directory" && volume=$directory
    done
    log_dirs=${volume:-$default}
    # Confluent's and Bitnami's images ignore log.dir, and some files set it to a directory for text logs.
    if [ -n "$single" ] && { is_in_volume "$single" || [[ -z $volume && -w $(existing_part "$single") ]]; }; then
        log_dirs=$single
    fi
    # Release 0.2.0 ignored log.dir, Apache's directories, and a volume at exactly /bitnami/kafka/data.
    case $volume in
        /var/lib/kafka/data) kept=$volume ;;
        /bitnami/kafka/data) is_in_volume /bitnami/kafka && kept=$volume ;;
    esac
    [[ -n $kept && -e $kept/meta.properties ]] || kept=$default
    if [ -n "$plural" ]; then
        log_dirs=$plural
    elif [[ $kept != "$log_dirs" && -e $kept/meta.properties ]]; then
        echo "warning: the data stays in $kept, and $log_dirs is not used; to change that, stop the broker and move the data" >&2
        log_dirs=$kept
        return
    elif [[ -n $single && $single != "$log_dirs" ]]; then
        echo "warning: log.dir=$single has no effect, because no volume is mounted there; the data is in $log_dirs" >&2
    fi
    check_log_dirs "$volume"
}

# Warns of a directory that this user cannot write, and of the volume $1 if no data is in any volume.
check_log_dirs() {
    local directories directory path unused=$1
    IFS=', ' read -ra directories <<<"$log_dirs"
    for directory in "${directories[@]}"; do
        is_in_volume "$directory" && [ "$directory" != /var/lib/ottla ] && unused=
        path=$(existing_part "$directory")
        [ -w "$path" ] || echo "warning: user $(id -u) cannot write to $path, which belongs to user $(stat -c %u "$path"):" \
            "run the container as that user (user: in a Compose file), or change the owner" >&2
    done
    [ -z "$unused" ] || echo "warning: the volume for $unused stays empty, because log.dirs puts the data in $log_dirs" >&2
}
