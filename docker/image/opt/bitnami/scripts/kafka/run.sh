#!/bin/sh
# How Bitnami's image starts its server.
exec ottla-server
