description: |-
  The REST API of naradctl-plane. Each operation is tagged with its service and with the daemon that serves it,
  `controller` or `agent`. Each daemon serves its own part of this document at `/openapi.yaml`.

  JSON fields are in lowerCamelCase, 64-bit integers are strings, and zero or empty fields are omitted. A watch
  streams one JSON object per line. Calls without a route are available over gRPC and Connect on the same port.

  Every error is a `google.rpc.Status`. Branch on `details[0].reason`, never on the message.
controller:
  - url: '{scheme}://{controller}'
    description: Any controller. Operations tagged `agent` have their own server.
    variables:
      scheme: {default: http, enum: [http, https]}
      controller: {default: 'localhost:7400'}
agent:
  - url: '{scheme}://{agent}'
    description: Any agent.
    variables:
      scheme: {default: http, enum: [http, https]}
      agent: {default: 'localhost:7500'}
tags:
  - name: controller
    description: Served by every controller, by default on port 7400. A follower forwards to the leader as needed.
  - name: agent
    description: Served by every agent, by default on port 7500. An agent forwards to a partition's owner as needed.
securitySchemes:
  certificate:
    type: mutualTLS
    description: |-
      A client certificate from the cluster's CA. Grants refer to its common name. Each operation lists the role that
      it requires when access control is enabled. A daemon without TLS needs no credentials.
  token:
    type: http
    scheme: bearer
    description: A token created by an administrator, used instead of a certificate.
responses:
  Error:
    description: |-
      The request failed. `naradplane.v1.ErrorDetail` lists each reason with its HTTP status and remedy.

      Without `details`, the request may or may not have taken effect: it was cancelled (HTTP 499), a connection
      between daemons broke (HTTP 503), or it timed out (HTTP 504). A retry with the same `requestId` is applied at
      most once.
    headers:
      Retry-After:
        description: The detail's `retryAfter` in seconds, rounded up.
        schema: {type: integer, minimum: 1}
    content:
      application/json:
        schema:
          $ref: '#/components/schemas/google.rpc.Status'
        example:
          code: 5
          message: topic orders does not exist
          details:
            - '@type': type.googleapis.com/naradplane.v1.ErrorDetail
              reason: ERROR_REASON_NOT_FOUND
              kind: topic
              name: orders
stream: |-
  An endless stream with one JSON object per line. The schema describes one line. An idle stream sends a keep-alive
  every 2 seconds. When the controller ends the stream, the last line has only the field `error`.
streamError:
  $ref: '#/components/schemas/google.rpc.Status'
status:
  type: object
  required: [code, message]
  properties:
    code:
      type: integer
      format: int32
      minimum: 1
      maximum: 16
      description: The google.rpc.Code, which is also the gRPC status code.
    message:
      type: string
      description: The cause and the remedy, for people. The wording may change.
    details:
      type: array
      maxItems: 1
      items:
        $ref: '#/components/schemas/naradplane.v1.ErrorDetail'
      description: The reason for a refusal. Absent if the outcome of the request is unknown.
  description: Status is the body of every error response.
detailType:
  type: string
  enum: [type.googleapis.com/naradplane.v1.ErrorDetail]
