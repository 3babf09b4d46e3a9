#!/bin/sh
query() { PGPASSWORD=$(cat /run/secrets/password) psql -qAt -h db -U postgres -c "$1"; }
[ -z "$QUERY_STRING" ] || query "INSERT INTO words VALUES ('$QUERY_STRING')"
words=$(query 'SELECT word FROM words ORDER BY word') || exit
printf 'Content-Type: text/plain\r\n\r\nrelease 1\n%s\n' "$words"
