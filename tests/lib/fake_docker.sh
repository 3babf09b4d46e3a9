#!/bin/sh
# Stands in for the docker command. It logs its calls, and replays the files that a test put into $FAKE_DOCKER.
engine=${DOCKER_HOST:-${DOCKER_CONTEXT:-current}}
echo "$*" >>"$FAKE_DOCKER/calls"
case $1 in
system) exec "$FAKE_PYTHON" -IS "$(dirname "$(readlink "$0")")/fake_dial_stdio.py" "$FAKE_DOCKER" "${engine##*/}" ;;
context) cat "$FAKE_DOCKER/contexts" ;;
build)
    if [ "$2" = --help ]; then exec cat "$FAKE_DOCKER/help"; fi
    env >"$FAKE_DOCKER/environment"
    cat >"$FAKE_DOCKER/stdin"
    case $* in *broken*) echo "step 2 failed" >&2 && exit 1 ;; esac
    ;;
save) cat "$FAKE_DOCKER/archive" ;;
esac
