revision: "9"
events:
  - id: "1"
    revision: "4"
    at: "2027-01-15T08:00:00Z"
    actor:
      kind: ACTOR_KIND_OPERATOR
      name: alice@host
      verified: false
      address: 10.0.0.7
    kind: EVENT_KIND_DRAIN_BEGUN
    subject: node-1
    nodes:
      - node-1
    reason: disk
    result: it owns 2 partitions
  - id: "2"
    revision: "8"
    at: "2027-01-15T08:00:00Z"
    actor:
      kind: ACTOR_KIND_OPERATOR
      name: bob
      verified: true
      address: 10.0.0.8
    kind: EVENT_KIND_SETTINGS_CHANGED
    subject: ""
    nodes: []
    reason: ""
    result: 'max_passes: 20 → 9'
oldestId: "1"
newestId: "2"
keptLimit: 10000
retained: 0
