#!/bin/sh
# The server reads the environment itself, so nothing has to be prepared.
