#!/bin/sh
[ -z "$QUERY_STRING" ] || redis-cli -h cache rpush words "$QUERY_STRING" >/dev/null
words=$(redis-cli -e -h cache lrange words 0 -1) || exit
printf 'Content-Type: text/plain\r\n\r\nrelease 1\n%s\n' "$words"
