#!/bin/sh
{ # The shell parses this whole block first, so a truncated script fails instead of running in part.
# Launches Thaiyyal Node with its bundled Python, on Linux @MACHINE@. A .tar.gz is appended to this script. The first
# start unpacks it into a cache. Every start then runs the bundled Python with exec, so the process ID stays the same.
#
# `prepare` runs in a subshell, so the node does not inherit its variables, umask or file descriptors.

prepare() {
    machine=@MACHINE@
    sha256=@SHA256@
    name=@NAME@
    script_bytes=@SCRIPT_BYTES@
    file_bytes=@FILE_BYTES@
    unpacked_mb=@UNPACKED_MB@
    python=python@PYTHON@

    PATH=${PATH:+$PATH:}/usr/bin:/bin
    LC_ALL=C
    export LC_ALL
    unset CDPATH GZIP TAR_OPTIONS
    umask 022 # Runners may run as another user, who must be able to read the files.
    need uname id stat mkdir
    here=$(uname -sm)
    [ "$here" = "Linux $machine" ] ||
        fail "this file is for Linux $machine, and this machine is $here" \
            "Take the file for this machine, or install the wheel with pipx."
    uid=$(id -u)

    find_places
    elsewhere="Name another folder: THAIYYAL_CACHE=/a/folder/of/your/own"
    own_folder "$cache" "$elsewhere" || fail "cannot make the folder $cache: $why" "$elsewhere"
    cache=$folder
    tree=$cache/$name
    # Update this file's modification time, so that other versions do not remove this version while it starts.
    { true >"$tree/lib/thaiyyal-node/started"; } 2>/dev/null
    is_unpacked || unpack || exit
    check_owners "$tree" "Remove $tree: it is unpacked again."

    # If the packages folder cannot be created, run without extra packages. The pip command reports the problem.
    if [ -z "$packages" ] ||
        ! own_folder "$packages" "Name another folder: THAIYYAL_PACKAGES=/a/folder/of/your/own"; then
        folder=
    fi
    printf '%s:%s' "$tree" "$folder"
}

fail() {
    printf 'Error: %s\n%s\n' "$1" "$2" >&2
    exit 5
}

need() {
    for tool; do
        command -v "$tool" >/dev/null ||
            fail "this file needs the program $tool, which is not on the PATH" \
                "Install it: it needs coreutils, tar, gzip and flock (util-linux)."
    done
}

# Sets $cache and $packages. For root, they are outside the home directory, which the --runner-user user cannot enter.
find_places() {
    cache='' packages='' home=${HOME-}
    if [ "$uid" = 0 ] && [ "$(stat -c %u /)" = 0 ]; then
        cache=/var/cache/thaiyyal-node packages=/var/lib/thaiyyal-node/packages
    else
        case $home in /?*) ;; *) home=$(getent passwd "$uid" 2>/dev/null | cut -d : -f 6) ;; esac
        case $home in /?*) cache=$home/.cache/thaiyyal-node packages=$home/.local/share/thaiyyal-node/packages ;; esac
    fi
    case ${XDG_CACHE_HOME-} in /*) cache=$XDG_CACHE_HOME/thaiyyal-node ;; esac
    case ${XDG_DATA_HOME-} in /*) packages=$XDG_DATA_HOME/thaiyyal-node/packages ;; esac
    cache=${THAIYYAL_CACHE:-$cache} packages=${THAIYYAL_PACKAGES:-$packages}
    [ -n "$cache" ] ||
        fail "there is no place to unpack this file to: HOME is not set, and user $uid has no home" \
            "Name a folder: THAIYYAL_CACHE=/a/folder/of/your/own"
}

# Creates the folder $1 if necessary, and sets $folder to its real path. On failure, returns 1 with the reason in $why.
own_folder() {
    case $1 in /*) folder=$1 ;; *) folder=$PWD/$1 ;; esac
    if [ ! -d "$folder" ]; then
        above=$folder
        until [ -d "$above/" ]; do above=${above%/*}; done
        above=$(cd -P "$above/" 2>/dev/null && pwd) && check_owners "${above%/}/" "$2"
        if [ "$uid" != 0 ]; then # Create parent folders, such as ~/.cache, as private.
            (umask 077 && mkdir -p "${folder%/*}/" 2>/dev/null)
        fi
        why=$(mkdir -p "$folder" 2>&1) || { why=${why##*: } && return 1; }
    fi
    why="Permission denied"
    folder=$(cd -P "$folder" 2>/dev/null && pwd) || return 1
    case $folder in *:* | *'
'*) fail "Python cannot run from $folder: the path has a colon or a line break" "$2" ;; esac
    check_owners "$folder" "$2"
}

# Exits if another user can modify the real path $1 or one of its parents, because they could then run code as this
# user. A parent may be sticky, like /tmp, or writable by the user's private group. If $1 ends with a slash, it is
# checked as a parent.
check_owners() {
    last=$1 advice=$2 path=${1%/}
    set --
    while [ -n "$path" ]; do
        set -- "$path" "$@"
        path=${path%/*}
    done
    found=$(stat -c '%u %a %U:%G %n' / "$@") || fail "cannot tell who owns $last" "$advice"
    printf '%s\n' "$found" | {
        root=
        while read -r owner mode names path; do
            root=${root:-$owner} # The owner of / counts as root, whose UID differs in a user namespace.
            [ "$owner" = "$uid" ] || [ "$owner" = 0 ] || [ "$owner" = "$root" ] ||
                fail "will not run code from ${last%/}: $path belongs to another user (${names%:*})" "$advice"
            others=022
            if [ "$path" != "$last" ]; then
                [ "${names%:*}" != "${names#*:}" ] || [ "${names%:*}" = UNKNOWN ] || others=002
                [ $((0$mode & 01000)) = 0 ] || others=0
            fi
            [ $((0$mode & others)) = 0 ] ||
                fail "will not run code from ${last%/}: other users can write to $path (mode $mode)" "$advice"
        done
    } || exit
}

is_unpacked() {
    [ -x "$tree/bin/$python" ] && [ -r "$tree/lib/thaiyyal-node/start.sh" ]
}

unpack() (
    need tail sha256sum gzip tar flock mv rm chmod sync
    check_libc
    if [ ! -f "$0" ] || [ ! -r "$0" ]; then
        fail "this file cannot read itself as $0" "Save it, and run it by its path: ./thaiyyal-node-$machine"
    fi
    # Open the file now for both the checksum and the unpacking, in case an update replaces it in between.
    exec 7<"$0" 8<"$0"
    again="Download it again, and compare it with SHA256SUMS."
    size=$(stat -L -c %s -- "$0")
    [ "$size" -ge "$file_bytes" ] || fail "$0 is cut short: it has $size of $file_bytes bytes" "$again"

    why=$({ true >>"$cache/.lock"; } 2>&1) || fail "cannot unpack into $cache: ${why##*: }" "$elsewhere"
    exec 9>>"$cache/.lock"
    flock 9 || fail "cannot lock $cache/.lock: its file system has no locks" "$elsewhere"
    is_unpacked && exit # Another process may have unpacked it while this one waited for the lock.

    work=$cache/.unpacking
    rm -rf "$work" # A killed start may have left this folder.
    trap 'rm -rf "$work"' EXIT
    trap 'exit 130' HUP INT TERM
    room="It takes $unpacked_mb MB. Make room, or name another folder: THAIYYAL_CACHE=/a/folder/of/your/own"
    why=$({ mkdir "$work" "$work/new" && true >"$work/probe" && chmod 755 "$work/probe"; } 2>&1) ||
        fail "cannot unpack into $cache: ${why##*: }" "$room"
    "$work/probe" 2>/dev/null || fail "programs cannot run from $cache: it is mounted with noexec" "$elsewhere"

    [ "$(tail -c +$((script_bytes + 1)) <&7 | sha256sum)" = "$sha256  -" ] ||
        fail "$0 is damaged: its content does not have the SHA-256 that it was built with" "$again"
    if ! why=$(tail -c +$((script_bytes + 1)) <&8 | tar -xzof - -C "$work/new" 2>&1); then
        why=$(printf '%s\n' "$why" | grep -m 1 -o -e 'No space left on device' -e 'Disk quota exceeded' ||
            printf '%s\n' "$why" | head -n 1)
        fail "cannot unpack into $cache: $why" "$room"
    fi
    true >"$work/new/lib/thaiyyal-node/started"
    sync -f "$work" 2>/dev/null # Otherwise, a power loss could leave empty files under the final name.
    [ ! -e "$tree" ] || mv "$tree" "$work/old" # An existing tree is incomplete: some of its files were deleted.
    why=$(mv -T "$work/new" "$tree" 2>&1) || fail "cannot unpack into $cache: ${why##*: }" "$elsewhere"
)

check_libc() {
    wheel="Install the wheel with pipx, or take the container image."
    libc=$(getconf GNU_LIBC_VERSION 2>/dev/null) || libc=
    case $libc in
    "glibc 2."[0-9] | "glibc 2.1"[0-9] | "glibc 2.2"[0-7])
        fail "this file needs glibc 2.28 or newer, and this machine has $libc" "$wheel"
        ;;
    "")
        if [ ! -e @LOADER@ ] || ldd --version 2>&1 | grep -q musl; then
            fail "this file needs glibc, and this machine has another C library, such as Alpine's musl" "$wheel"
        fi
        ;;
    esac
}

thaiyyal_tree=$(prepare) || exit
THAIYYAL_PACKAGES=${thaiyyal_tree#*:} thaiyyal_tree=${thaiyyal_tree%%:*}
# shellcheck source=deploy/start.sh
. "$thaiyyal_tree/lib/thaiyyal-node/start.sh"
exit
}
