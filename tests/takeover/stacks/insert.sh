#!/bin/sh
# CGI: responds with the id of a committed row.
printf 'Content-Type: text/plain\r\n\r\n'
PGPASSWORD=$(cat /run/secrets/password) psql -qAtc 'insert into orders default values returning id' 2>&1
