//! Replicas on their shard: slow and full disks, handovers and divergence.
