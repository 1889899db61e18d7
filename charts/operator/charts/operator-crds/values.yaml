# Keep the CRDs, and therefore all resources, when the release is uninstalled.
keep: true

# Install the jetstream.nats.io CRDs. Set to false if NACK or another release owns them.
jetstreamGroup: true
