apiVersion: v2
name: ottla
description: A Kafka-compatible cluster that balances itself
type: application
# packages/build sets both to the version in Cargo.toml.
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.28.0-0"
keywords: [kafka, streaming]
