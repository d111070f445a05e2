apiVersion: v2
name: respraft
description: A Raft server for Redis clients
type: application
version: 0.1.0
