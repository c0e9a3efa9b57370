revision: "9"
partition:
  topicId: "7"
  index: 1
  topic: orders
owner: node-1
target: ""
bytes: "5242880"
state: PLACEMENT_STATE_HELD_BACK
reasons:
  - 'drain node-1; waits: 1 moves are in flight (max_in_flight_moves=1)'
planned:
  partition:
    topicId: "7"
    index: 1
    topic: orders
  from: node-1
  to: new-1
  bytes: "5242880"
  reason: drain node-1
  oldTarget: ""
  waits: 1 moves are in flight (max_in_flight_moves=1)
  forecast: null
  health: null
progress: null
nextCommand: naradctl-plane cluster moves
sizeUnknown: false
