#!/bin/sh
psql -c "INSERT INTO words VALUES ('seeded')"
