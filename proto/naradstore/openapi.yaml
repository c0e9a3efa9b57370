# Generated with protoc-gen-openapi
# https://github.com/google/gnostic/tree/master/cmd/protoc-gen-openapi

openapi: 3.0.3
info:
    title: naradctl-plane store driver
    description: What a driver answers
    version: "1"
paths:
    /naradstore.v1.AuditService/Audit:
        post:
            tags:
                - AuditService
            description: Audit compares the stopped source with the standby's inventory, after the flip.
            operationId: AuditService_Audit
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/naradstore.v1.AuditRequest'
                required: true
            responses:
                "200":
                    description: OK
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/naradstore.v1.AuditResponse'
                default:
                    description: Default error response
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/google.rpc.Status'
    /naradstore.v1.AuditService/Inventory:
        post:
            tags:
                - AuditService
            description: Inventory describes a proven standby before its promotion. Clients are waiting.
            operationId: AuditService_Inventory
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/naradstore.v1.InventoryRequest'
                required: true
            responses:
                "200":
                    description: OK
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/naradstore.v1.InventoryResponse'
                default:
                    description: Default error response
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/google.rpc.Status'
    /naradstore.v1.OptionalService/Cutover:
        post:
            tags:
                - OptionalService
            description: |-
                Cutover is the Freeze of a warm move. All acknowledged writes are fsynced and sent to the standby, and no other is
                 acknowledged until the next Open.
            operationId: OptionalService_Cutover
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/naradstore.v1.CutoverRequest'
                required: true
            responses:
                "200":
                    description: OK
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/naradstore.v1.CutoverResponse'
                default:
                    description: Default error response
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/google.rpc.Status'
    /naradstore.v1.OptionalService/DialSource:
        post:
            tags:
                - OptionalService
            description: DialSource returns where the agent connects for one replication stream.
            operationId: OptionalService_DialSource
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/naradstore.v1.DialSourceRequest'
                required: true
            responses:
                "200":
                    description: OK
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/naradstore.v1.DialSourceResponse'
                default:
                    description: Default error response
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/google.rpc.Status'
    /naradstore.v1.OptionalService/Offer:
        post:
            tags:
                - OptionalService
            description: Offer describes an open partition to a prospective destination. Read-only. Feature "preflight".
            operationId: OptionalService_Offer
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/naradstore.v1.OfferRequest'
                required: true
            responses:
                "200":
                    description: OK
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/naradstore.v1.OfferResponse'
                default:
                    description: Default error response
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/google.rpc.Status'
    /naradstore.v1.OptionalService/Position:
        post:
            tags:
                - OptionalService
            description: Position returns a current position of the source, which a standby reaches without further writes.
            operationId: OptionalService_Position
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/naradstore.v1.PositionRequest'
                required: true
            responses:
                "200":
                    description: OK
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/naradstore.v1.PositionResponse'
                default:
                    description: Default error response
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/google.rpc.Status'
    /naradstore.v1.OptionalService/Preflight:
        post:
            tags:
                - OptionalService
            description: Preflight checks an offer on the destination. Read-only. Feature "preflight".
            operationId: OptionalService_Preflight
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/naradstore.v1.PreflightRequest'
                required: true
            responses:
                "200":
                    description: OK
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/naradstore.v1.PreflightResponse'
                default:
                    description: Default error response
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/google.rpc.Status'
    /naradstore.v1.OptionalService/PrepareCutover:
        post:
            tags:
                - OptionalService
            description: PrepareCutover does work that shortens Cutover while clients are still served.
            operationId: OptionalService_PrepareCutover
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/naradstore.v1.PrepareCutoverRequest'
                required: true
            responses:
                "200":
                    description: OK
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/naradstore.v1.PrepareCutoverResponse'
                default:
                    description: Default error response
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/google.rpc.Status'
    /naradstore.v1.OptionalService/Probe:
        post:
            tags:
                - OptionalService
            description: Probe succeeds if the open partition answers requests. It writes no data. Feature "probe".
            operationId: OptionalService_Probe
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/naradstore.v1.ProbeRequest'
                required: true
            responses:
                "200":
                    description: OK
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/naradstore.v1.ProbeResponse'
                default:
                    description: Default error response
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/google.rpc.Status'
    /naradstore.v1.OptionalService/Prove:
        post:
            tags:
                - OptionalService
            description: Prove waits until the standby durably holds the final position, and detaches it. Only Open promotes it.
            operationId: OptionalService_Prove
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/naradstore.v1.ProveRequest'
                required: true
            responses:
                "200":
                    description: OK
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/naradstore.v1.ProveResponse'
                default:
                    description: Default error response
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/google.rpc.Status'
    /naradstore.v1.OptionalService/Standby:
        post:
            tags:
                - OptionalService
            description: Standby starts or resumes a standby that clients cannot reach, and reports its progress. It is polled.
            operationId: OptionalService_Standby
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/naradstore.v1.StandbyRequest'
                required: true
            responses:
                "200":
                    description: OK
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/naradstore.v1.StandbyResponse'
                default:
                    description: Default error response
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/google.rpc.Status'
    /naradstore.v1.OptionalService/StartReplication:
        post:
            tags:
                - OptionalService
            description: |-
                StartReplication prepares an open source for one standby. This call and the following ones are the feature
                 "replication".
            operationId: OptionalService_StartReplication
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/naradstore.v1.StartReplicationRequest'
                required: true
            responses:
                "200":
                    description: OK
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/naradstore.v1.StartReplicationResponse'
                default:
                    description: Default error response
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/google.rpc.Status'
    /naradstore.v1.OptionalService/StopReplication:
        post:
            tags:
                - OptionalService
            description: StopReplication undoes StartReplication. If the partition is not open, its directory may be absent.
            operationId: OptionalService_StopReplication
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/naradstore.v1.StopReplicationRequest'
                required: true
            responses:
                "200":
                    description: OK
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/naradstore.v1.StopReplicationResponse'
                default:
                    description: Default error response
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/google.rpc.Status'
    /naradstore.v1.StoreService/Check:
        post:
            tags:
                - StoreService
            description: |-
                Check validates a copy without exposing it to clients. The next call is Open or Close. It may run crash recovery,
                 and keep the data loaded for the Open.
            operationId: StoreService_Check
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/naradstore.v1.CheckRequest'
                required: true
            responses:
                "200":
                    description: OK
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/naradstore.v1.CheckResponse'
                default:
                    description: Default error response
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/google.rpc.Status'
    /naradstore.v1.StoreService/Close:
        post:
            tags:
                - StoreService
            description: |-
                Close stops reads and writes. When it returns, no process has a file of the partition open. Waiting writes are not
                 executed: they fail with an error that makes the client retry elsewhere.
            operationId: StoreService_Close
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/naradstore.v1.CloseRequest'
                required: true
            responses:
                "200":
                    description: OK
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/naradstore.v1.CloseResponse'
                default:
                    description: Default error response
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/google.rpc.Status'
    /naradstore.v1.StoreService/Describe:
        post:
            tags:
                - StoreService
            description: Describe identifies the store and what a host needs to open its copies. It is called every few seconds.
            operationId: StoreService_Describe
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/naradstore.v1.DescribeRequest'
                required: true
            responses:
                "200":
                    description: OK
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/naradstore.v1.DescribeResponse'
                default:
                    description: Default error response
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/google.rpc.Status'
    /naradstore.v1.StoreService/Files:
        post:
            tags:
                - StoreService
            description: |-
                Files reports how the store uses its files, so that the agent can avoid re-reading them. Without patterns, all
                 files are copied and may change anywhere.
            operationId: StoreService_Files
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/naradstore.v1.FilesRequest'
                required: true
            responses:
                "200":
                    description: OK
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/naradstore.v1.FilesResponse'
                default:
                    description: Default error response
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/google.rpc.Status'
    /naradstore.v1.StoreService/Freeze:
        post:
            tags:
                - StoreService
            description: |-
                Freeze stops writes until the next Open, with no timeout. When it returns, any write in progress has completed and
                 is in the files, later writes wait or fail, and no process has a file of the partition open for writing or mapped.
                 The agent then moves the directory, so that nothing else can start on it.
            operationId: StoreService_Freeze
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/naradstore.v1.FreezeRequest'
                required: true
            responses:
                "200":
                    description: OK
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/naradstore.v1.FreezeResponse'
                default:
                    description: Default error response
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/google.rpc.Status'
    /naradstore.v1.StoreService/Open:
        post:
            tags:
                - StoreService
            description: Open lets clients read and write, and resumes writes that waited in a freeze.
            operationId: StoreService_Open
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/naradstore.v1.OpenRequest'
                required: true
            responses:
                "200":
                    description: OK
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/naradstore.v1.OpenResponse'
                default:
                    description: Default error response
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/google.rpc.Status'
components:
    schemas:
        google.protobuf.Any:
            type: object
            properties:
                '@type':
                    type: string
                    description: The type of the serialized message.
            additionalProperties: true
            description: Contains an arbitrary serialized message along with a @type that describes the type of the serialized message.
        google.rpc.Status:
            type: object
            properties:
                code:
                    type: integer
                    description: The status code, which should be an enum value of [google.rpc.Code][google.rpc.Code].
                    format: int32
                message:
                    type: string
                    description: A developer-facing error message, which should be in English. Any user-facing error message should be localized and sent in the [google.rpc.Status.details][google.rpc.Status.details] field, or localized by the client.
                details:
                    type: array
                    items:
                        $ref: '#/components/schemas/google.protobuf.Any'
                    description: A list of messages that carry the error details.  There is a common set of message types for APIs to use.
            description: 'The `Status` type defines a logical error model that is suitable for different programming environments, including REST APIs and RPC APIs. It is used by [gRPC](https://github.com/grpc). Each `Status` message contains three pieces of data: error code, error message, and error details. You can find out more about this error model and how to work with it in the [API Design Guide](https://cloud.google.com/apis/design/errors).'
        naradstore.v1.AuditRequest:
            type: object
            properties:
                partition:
                    type: string
                directory:
                    type: string
                    description: Where the source's files are now. They are fenced, so this is not the path that the service used.
                inventory:
                    type: string
                    format: bytes
            description: AuditRequest is the request of Audit.
        naradstore.v1.AuditResponse:
            type: object
            properties:
                differences:
                    type: array
                    items:
                        $ref: '#/components/schemas/naradstore.v1.Difference'
                    description: Empty if the audit passed.
            description: AuditResponse is the result of Audit.
        naradstore.v1.CheckRequest:
            type: object
            properties:
                partition:
                    type: string
                directory:
                    type: string
                sequence:
                    type: string
            description: CheckRequest names a partition and the copy's directory. The fields are those of OpenRequest.
        naradstore.v1.CheckResponse:
            type: object
            properties:
                position:
                    type: string
                    description: As in FreezeResponse.
            description: CheckResponse confirms that the copy can be opened.
        naradstore.v1.CloseRequest:
            type: object
            properties:
                partition:
                    type: string
                directory:
                    type: string
                sequence:
                    type: string
            description: CloseRequest names a partition. The fields are those of OpenRequest.
        naradstore.v1.CloseResponse:
            type: object
            properties: {}
            description: CloseResponse confirms that all files are closed.
        naradstore.v1.CutoverRequest:
            type: object
            properties:
                partition:
                    type: string
                directory:
                    type: string
                sequence:
                    type: string
            description: CutoverRequest is the input of Cutover.
        naradstore.v1.CutoverResponse:
            type: object
            properties:
                final:
                    $ref: '#/components/schemas/naradstore.v1.Final'
            description: CutoverResponse is the result of Cutover.
        naradstore.v1.DescribeRequest:
            type: object
            properties: {}
            description: DescribeRequest is the input of Describe.
        naradstore.v1.DescribeResponse:
            type: object
            properties:
                version:
                    type: string
                    description: The version of the file format, such as "15" for every PostgreSQL 15 release.
                needs:
                    type: array
                    items:
                        type: string
                    description: |-
                        Other properties that must match on both hosts, such as "x86_64" if the files depend on the CPU architecture, or
                         "glibc 2.36" if indexes depend on its collation order.
                started:
                    type: string
                    description: |-
                        A value that changes with each start of the driver, such as its process ID and start time. A change makes the agent
                         reopen the partitions that were open. Empty if partitions stay open or frozen without the driver.
                features:
                    type: array
                    items:
                        type: string
                    description: |-
                        The parts of OptionalService and AuditService that the driver implements: "probe", "preflight", "replication",
                         "audit". The agent makes no other optional call.
                address:
                    type: string
                    description: |-
                        The host:port at which clients reach the service, for the routes. An empty or wildcard host, as in ":8500", stands
                         for the host that the agent advertises. May be empty.
            description: DescribeResponse identifies the store. Partitions move only between hosts with equal version and needs.
        naradstore.v1.DialSourceRequest:
            type: object
            properties:
                partition:
                    type: string
                directory:
                    type: string
            description: DialSourceRequest is the input of DialSource.
        naradstore.v1.DialSourceResponse:
            type: object
            properties:
                endpoint:
                    $ref: '#/components/schemas/naradstore.v1.Endpoint'
            description: DialSourceResponse is the result of DialSource.
        naradstore.v1.Difference:
            type: object
            properties:
                item:
                    type: string
                    description: A file or another part of the data, such as "base/16384".
                detail:
                    type: string
                    description: How it differs, such as "missing on the destination".
            description: Difference is something that the source has and the standby lacked.
        naradstore.v1.Endpoint:
            type: object
            properties:
                address:
                    type: string
                    description: '"unix:/path", or "host:port" on loopback.'
                token:
                    type: string
                    description: If set, the connecting side sends this text first, without a terminator.
            description: Endpoint is the local end of a replication stream.
        naradstore.v1.FilesRequest:
            type: object
            properties:
                partition:
                    type: string
                directory:
                    type: string
                holdSeconds:
                    type: integer
                    description: |-
                        The store should avoid rewriting large files for this many seconds, because a move is copying them. The agent
                         renews the hold during the move, and zero ends it.
                    format: uint32
            description: FilesRequest names a partition.
        naradstore.v1.FilesResponse:
            type: object
            properties:
                sealed:
                    type: array
                    items:
                        type: string
                    description: Files that never change once they exist.
                appended:
                    type: array
                    items:
                        type: string
                    description: Files that only grow, except that crash recovery may truncate an incomplete tail of up to 16 MiB.
                omitted:
                    type: array
                    items:
                        type: string
                    description: Files and directories that are not copied.
            description: |-
                FilesResponse classifies files with shell patterns (*, ? and [a-z]). A pattern without a slash matches a name in any
                 directory, and one with a slash matches a path relative to the partition's directory. Omit temporary files and those
                 that describe a running process.
        naradstore.v1.Final:
            type: object
            properties:
                position:
                    type: string
                history:
                    type: string
                    description: The lineage to which position refers, such as a replication ID.
                spec:
                    type: string
                    description: Opaque state that replication does not carry, at most 4 MiB.
                    format: bytes
                fallback:
                    type: string
                    description: What could not be replicated. If set, the agent reopens the source and continues with a file move.
            description: Final identifies the last write of a frozen source.
        naradstore.v1.FreezeRequest:
            type: object
            properties:
                partition:
                    type: string
                directory:
                    type: string
                sequence:
                    type: string
            description: FreezeRequest names a partition. The fields are those of OpenRequest.
        naradstore.v1.FreezeResponse:
            type: object
            properties:
                position:
                    type: string
                    description: |-
                        The position of the last write. It grows with each write, and Check must find the same one in a copy. Zero if the
                         store has no position or the partition was closed.
            description: FreezeResponse confirms that writes have stopped.
        naradstore.v1.InventoryRequest:
            type: object
            properties:
                partition:
                    type: string
                directory:
                    type: string
            description: InventoryRequest is the request of Inventory.
        naradstore.v1.InventoryResponse:
            type: object
            properties:
                inventory:
                    type: string
                    description: Opaque data for the source's driver, at most 4 MiB. Agents store it, so it must not contain secrets.
                    format: bytes
            description: InventoryResponse is the result of Inventory.
        naradstore.v1.Offer:
            type: object
            properties:
                plan:
                    $ref: '#/components/schemas/naradstore.v1.Plan'
                bytes:
                    type: string
                    description: The approximate size of a new standby. Zero means the size of the directory.
                spec:
                    type: string
                    description: Opaque data for the destination's driver, at most 4 MiB. Agents never log or store it.
                    format: bytes
            description: Offer describes a partition to a prospective destination.
        naradstore.v1.OfferRequest:
            type: object
            properties:
                partition:
                    type: string
                directory:
                    type: string
            description: OfferRequest is the input of Offer.
        naradstore.v1.OfferResponse:
            type: object
            properties:
                offer:
                    $ref: '#/components/schemas/naradstore.v1.Offer'
            description: OfferResponse is the result of Offer.
        naradstore.v1.OpenRequest:
            type: object
            properties:
                partition:
                    type: string
                    description: The topic and index, such as "tenants/3".
                directory:
                    type: string
                    description: Absolute path of the partition's files.
                sequence:
                    type: string
                    description: |-
                        Increases with each call of Open, Freeze, Close and Check. Refuse a call whose sequence is below the partition's
                         highest: it was delayed, and could undo a later freeze. The driver does not need to persist it.
                fresh:
                    type: boolean
                    description: |-
                        The partition may be new, so an empty directory is initialized. Otherwise an empty directory indicates a lost disk
                         and is refused. Existing data is always kept.
            description: OpenRequest names a partition.
        naradstore.v1.OpenResponse:
            type: object
            properties: {}
            description: OpenResponse confirms that clients can write.
        naradstore.v1.Plan:
            type: object
            properties:
                warm:
                    type: boolean
                    description: Use replication instead of a file copy.
                reason:
                    type: string
                    description: Why a driver that supports replication chose a file move.
                pauseMillis:
                    type: integer
                    description: How long clients are expected to wait. Zero leaves the estimate to the agent.
                    format: uint32
                blockers:
                    type: array
                    items:
                        type: string
                    description: What prevents the move by any method, each with a remedy.
                notes:
                    type: array
                    items:
                        type: string
                    description: What else the move affects or waits for, such as a standby, a subscriber or an archiver. Dry runs print each one.
            description: Plan is one host's assessment of a move. A move is warm only if the plans of both hosts are.
        naradstore.v1.PositionRequest:
            type: object
            properties:
                partition:
                    type: string
                directory:
                    type: string
            description: PositionRequest is the input of Position.
        naradstore.v1.PositionResponse:
            type: object
            properties:
                position:
                    type: string
                    description: In bytes of the replication stream.
            description: PositionResponse is the result of Position.
        naradstore.v1.PreflightRequest:
            type: object
            properties:
                partition:
                    type: string
                directory:
                    type: string
                offer:
                    $ref: '#/components/schemas/naradstore.v1.Offer'
            description: PreflightRequest is the input of Preflight.
        naradstore.v1.PreflightResponse:
            type: object
            properties:
                plan:
                    $ref: '#/components/schemas/naradstore.v1.Plan'
            description: PreflightResponse is the result of Preflight.
        naradstore.v1.PrepareCutoverRequest:
            type: object
            properties:
                partition:
                    type: string
                directory:
                    type: string
            description: PrepareCutoverRequest is the input of PrepareCutover.
        naradstore.v1.PrepareCutoverResponse:
            type: object
            properties: {}
            description: PrepareCutoverResponse is the result of PrepareCutover.
        naradstore.v1.ProbeRequest:
            type: object
            properties:
                partition:
                    type: string
                directory:
                    type: string
            description: ProbeRequest is the input of Probe.
        naradstore.v1.ProbeResponse:
            type: object
            properties: {}
            description: ProbeResponse is the result of Probe.
        naradstore.v1.ProveRequest:
            type: object
            properties:
                partition:
                    type: string
                directory:
                    type: string
                sequence:
                    type: string
                final:
                    $ref: '#/components/schemas/naradstore.v1.Final'
            description: ProveRequest is the input of Prove.
        naradstore.v1.ProveResponse:
            type: object
            properties: {}
            description: ProveResponse is the result of Prove.
        naradstore.v1.StandbyRequest:
            type: object
            properties:
                partition:
                    type: string
                directory:
                    type: string
                sequence:
                    type: string
                spec:
                    type: string
                    description: The result of StartReplication.
                    format: bytes
                upstream:
                    allOf:
                        - $ref: '#/components/schemas/naradstore.v1.Endpoint'
                    description: Where the standby connects to reach the source.
            description: StandbyRequest is the input of Standby.
        naradstore.v1.StandbyResponse:
            type: object
            properties:
                ready:
                    type: boolean
                    description: The initial copy is complete and durable, and the standby is streaming.
                position:
                    type: string
                    description: How far the standby has applied the changes.
                lost:
                    type: string
                    description: Why the standby can never catch up. The agent replaces it.
            description: StandbyResponse is the result of Standby.
        naradstore.v1.StartReplicationRequest:
            type: object
            properties:
                partition:
                    type: string
                directory:
                    type: string
                sequence:
                    type: string
            description: StartReplicationRequest is the input of StartReplication.
        naradstore.v1.StartReplicationResponse:
            type: object
            properties:
                spec:
                    type: string
                    description: Opaque data for Standby, at most 4 MiB.
                    format: bytes
            description: StartReplicationResponse is the result of StartReplication.
        naradstore.v1.StopReplicationRequest:
            type: object
            properties:
                partition:
                    type: string
                directory:
                    type: string
                sequence:
                    type: string
            description: StopReplicationRequest is the input of StopReplication.
        naradstore.v1.StopReplicationResponse:
            type: object
            properties: {}
            description: StopReplicationResponse is the result of StopReplication.
tags:
    - name: AuditService
      description: |-
        AuditService compares the two sides of a warm move. A driver enables it with the feature "audit". It shares the
         address of StoreService, and the fields partition and directory are those of OpenRequest. Both calls are read-only
         and may run concurrently with any other call.
    - name: OptionalService
      description: |-
        OptionalService has the calls that a driver enables with DescribeResponse.features. It shares the address of
         StoreService. The fields partition, directory and sequence are those of OpenRequest. Calls without a sequence may
         run concurrently with any other call.
    - name: StoreService
      description: |-
        StoreService is implemented by a driver, so that the agent on the same host can move the store's partitions. The
         driver listens on a unix socket or on loopback. Each call is a POST with a JSON body.

         A partition is closed, frozen or open. Open, Freeze and Close reach their state from any state, and are idempotent.
         When a driver starts, all partitions are closed until it is told to open them. Any status other than 200 means that
         the outcome is unknown: the agent retries, and never assumes success.
