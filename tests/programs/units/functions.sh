# SPDX-License-Identifier: GPL-2.0-or-later
# shellcheck shell=sh
# The beginning of each case, whose name is $0. The case and its services work in one directory.
mkdir -m 777 "/srv/$0" && cd "/srv/$0" || exit

# unit FILE LINE...: the lines begin in the section of the unit's kind.
unit() {
    file=/etc/systemd/system/$1
    case $1 in
        *.timer) head='[Timer]\nAccuracySec=1ms' ;;
        *) head="[Service]\nWorkingDirectory=$PWD\nLimitCORE=0" ;;
    esac
    shift
    mkdir -p "${file%/*}"
    printf '%b\n' "$head" "$@" >"$file"
}

# try WORD...: prints systemctl's exit status.
try() {
    systemctl "$@" >/dev/null
    echo "$*: $?"
}

# show UNIT [KEYS]
show() {
    echo "$1: $(systemctl show -p "ActiveState,Result${2:+,$2}" "$1" | sort | tr '\n' ' ')"
}

await() {
    end=$(($(date +%s) + 30))
    until "$@"; do
        [ "$(date +%s)" -lt $end ] || { echo "never: $*" && return; }
        sleep 0.2
    done
}

is() { [ "$(systemctl is-active "$1")" = "$2" ]; }
has_lines() { [ -e "$1" ] && [ "$(wc -l <"$1")" -ge "$2" ]; }
