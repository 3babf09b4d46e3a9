#!/bin/sh
[ -z "$QUERY_STRING" ] || echo "$QUERY_STRING" >>/data/words
printf 'Content-Type: text/plain\r\n\r\nrelease 1\n'
cat /data/index
