#!/bin/sh
chown nobody /data
echo "release 1" >>/data/runs
