#!/bin/sh
# The entry point of the image that stands in for `redis` (docs/redis-conf.md#the-image). Services call it by this name.

as_redis="setpriv --reuid=redis --regid=redis --clear-groups --no-new-privs"

# Root cannot change its user after `cap_drop: [ALL]`.
leaves_root() {
    [ "$(id -u)" = 0 ] && [ -z "$SKIP_DROP_PRIVS" ] && $as_redis true 2>/dev/null
}

# A failure is no reason to stop: the mount may be read-only, and the node names a file that it cannot use.
give_files_to_redis() {
    of_node=$(stat -c %u raft 2>/dev/null || echo 0)
    # In a shared volume, the directory of another user holds the data of another service.
    [ "$PWD" = / ] || find . -xdev \
        -type d -path './*' ! -path './*/*' ! -user root ! -user redis \
        ! -uid "$of_node" ! -name appendonlydir -prune \
        -o ! -user redis -exec chown --no-dereference redis {} + &
    wait # A trap does not interrupt a command in the foreground.
    if [ -f "$1" ] && ! $as_redis test -r "$1"; then
        chown redis "$1"
    fi
}

case ${1--} in
-* | *.conf) set -- redis-server "$@" ;;
esac

is_server=
case ${1##*/} in
redis-server | valkey-server)
    is_server=yes
    # The first process of a container gets a signal only if it has a handler, or blocks it.
    case " $* " in
    *" --check "*) trap 'exit 1' TERM INT ;;
    *) trap 'exit 0' TERM INT ;;
    esac
    ;;
esac

[ "$(umask)" != 0022 ] || umask 0077

[ -n "$is_server" ] || exec "$@"
if leaves_root; then
    [ -n "$SKIP_FIX_PERMS" ] || give_files_to_redis "$2"
    set -- $as_redis "$@"
fi
exec env --block-signal=TERM,INT,HUP "$@"
