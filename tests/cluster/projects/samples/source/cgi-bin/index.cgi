#!/bin/sh
[ -z "$QUERY_STRING" ] || echo "$QUERY_STRING" >>../storage/words
printf 'Content-Type: text/plain\r\n\r\nrelease 1\n'
cat ../storage/words
