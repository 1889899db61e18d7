// The members of the server's documents that the console reads. Durations are in nanoseconds.

/**
 * @typedef {{code: number, err_code?: number, description?: string}} ApiError
 * @typedef {{name: string, current: boolean, offline?: boolean, active: number, lag?: number, cluster?: string}} Peer
 * @typedef {{name?: string, leader?: string, replicas?: Peer[], desired?: {status?: {description?: string}}}} Cluster
 * @typedef {{name: string, lag: number, active: number, filter_subject?: string, error?: ApiError}} Source
 */

/**
 * @typedef {{severity: 'critical' | 'warning' | 'info', kind: string, account?: string, stream?: string, consumer?: string, mqtt_client?: string, detail: string}} Reported
 * @typedef {{problems: Reported[]}} Health
 * @typedef {'streams' | 'replicated' | 'messages' | 'bytes' | 'consumers' | 'pending' | 'ack_pending' | 'omitted'} Total
 * @typedef {Health & {complete: boolean, totals: Record<Total, number>}} Report
 */

/**
 * @typedef {object} StreamConfig
 * @property {string} name
 * @property {string} [description]
 * @property {string[]} [subjects]
 * @property {string} retention
 * @property {string} storage
 * @property {string} discard
 * @property {number} num_replicas
 * @property {number} max_msgs
 * @property {number} max_bytes
 * @property {number} max_age
 * @property {number} max_msgs_per_subject
 * @property {boolean} [sealed]
 * @property {boolean} [deny_delete]
 * @property {boolean} [deny_purge]
 * @property {Record<string, string>} [metadata]
 */

/**
 * @typedef {object} StreamState
 * @property {number} messages
 * @property {number} bytes
 * @property {number} first_seq
 * @property {number} last_seq
 * @property {string} first_ts
 * @property {string} last_ts
 * @property {number} consumer_count
 * @property {number} [num_subjects]
 * @property {Record<string, number>} [subjects]
 * @property {{msgs?: number[] | null, bytes: number}} [lost]
 */

/**
 * @typedef {object} Stream
 * @property {StreamConfig} config
 * @property {StreamState} state
 * @property {number} [total] The subjects that match `subjects_filter`, of which `state.subjects` is one page.
 * @property {string} created
 * @property {string} ts
 * @property {Cluster} [cluster]
 * @property {Health} [health]
 * @property {Source} [mirror]
 * @property {Source[]} [sources]
 */

/**
 * @typedef {object} ConsumerConfig
 * @property {string} [description]
 * @property {string} [deliver_subject]
 * @property {string} [filter_subject]
 * @property {string[]} [filter_subjects]
 * @property {number} [max_ack_pending]
 * @property {number} [max_deliver]
 * @property {string} deliver_policy
 * @property {number} [opt_start_seq]
 * @property {string} [opt_start_time]
 * @property {string} ack_policy
 * @property {number} [ack_wait]
 * @property {number[]} [backoff]
 * @property {string} [nak_policy]
 * @property {number} [deadline]
 * @property {string} [dead_letter_subject]
 * @property {string} [ordering_key]
 * @property {string} [fairness_key]
 * @property {string} [key_rules]
 * @property {number} [max_ack_pending_per_subject]
 * @property {Record<string, string>} [metadata]
 */

/**
 * @typedef {{count: number, oldest?: number | null}} JobState
 * @typedef {{id: string, name?: string, address?: string, running: number, pulls: number}} Worker
 * @typedef {{key: string, waiting: number, running: number, retrying: number, unknown: number}} KeyJobs
 *
 * @typedef {object} Jobs
 * @property {JobState} waiting
 * @property {JobState} running
 * @property {JobState} retrying
 * @property {number} given_up
 * @property {number} unknown
 * @property {JobState} [available]
 * @property {number} [due]
 * @property {number} recent_attempts
 * @property {number} recent_failures
 * @property {Worker[]} [workers]
 * @property {KeyJobs[]} [keys]
 */

/**
 * @typedef {{consumer_seq: number, stream_seq: number, last_active?: string}} Position
 * @typedef {{held_back: number, first_seq: number}} BusyKey
 *
 * @typedef {object} Consumer
 * @property {string} stream_name
 * @property {string} name
 * @property {string} created
 * @property {string} ts
 * @property {ConsumerConfig} config
 * @property {Position} delivered
 * @property {Position} ack_floor
 * @property {number} num_pending
 * @property {number} num_ack_pending
 * @property {number} num_redelivered
 * @property {number} num_waiting
 * @property {Health & {terminated?: {count: number, last?: string}, jobs?: Jobs}} [health]
 * @property {string} [mqtt_client] The console adds this: see `mqtt.js`.
 * @property {boolean} [push_bound]
 * @property {boolean} [paused]
 * @property {number} [pause_remaining]
 * @property {{stored: number, pending: number, replayed?: number, replaying?: number, last_error?: string}} [dead_letters]
 * @property {{subjects: number, held_back: number, is_blocked?: boolean, busiest?: BusyKey[]}} [subjects_ack_pending]
 */

/**
 * @typedef {{max_memory: number, max_storage: number, max_streams: number, max_consumers: number}} Limits
 * @typedef {{memory: number, storage: number, streams: number, consumers: number, limits: Limits}} Usage
 * @typedef {Usage & {tiers?: Record<string, Usage>}} Account
 * @typedef {{name: string, reason: string}} Unavailable A stream or consumer that a list could not describe.
 */

/**
 * @typedef {object} Client
 * @property {number} cid
 * @property {string} ip
 * @property {number} port
 * @property {string} start
 * @property {string} uptime
 * @property {string} [rtt]
 * @property {string} [name]
 * @property {string} [mqtt_client]
 * @property {string} [lang]
 * @property {string} [version]
 * @property {string} [kind]
 * @property {string} [type]
 * @property {string} [account]
 * @property {string} [authorized_user]
 * @property {string} [tls_version]
 * @property {number} pending_bytes
 * @property {number} in_msgs
 * @property {number} out_msgs
 * @property {number} subscriptions
 * @property {{subject: string, qgroup?: string, msgs: number}[]} [subscriptions_list_detail]
 */

/**
 * @typedef {object} Rebalance
 * @property {'balanced' | 'moving' | 'paused' | 'waiting'} state
 * @property {string} [reason]
 * @property {number} pending_moves
 * @property {number} pending_bytes
 * @property {number} completed_moves
 * @property {{account: string, stream: string, from: string, to: string, leader_only: boolean}} [current]
 *
 * @typedef {{leader?: string, cluster_size: number, replicas?: Peer[], rebalance?: Rebalance}} MetaGroup
 */

/**
 * @typedef {object} Jsz
 * @property {boolean} [disabled]
 * @property {number} storage
 * @property {number} streams
 * @property {{max_storage: number}} config
 * @property {MetaGroup} [meta_cluster]
 * @property {{age: number, interval: number, streams: number, uploaded_bytes: number, error?: string}} [backup]
 * @property {Reported[]} [problems]
 * @property {{stream_detail?: {cluster?: Cluster}[]}[]} [account_details]
 */

/**
 * @typedef {object} Statsz
 * @property {string} start
 * @property {number} mem
 * @property {number} cpu
 * @property {number} connections
 * @property {{msgs: number}} sent
 * @property {{msgs: number}} received
 */

export {};
