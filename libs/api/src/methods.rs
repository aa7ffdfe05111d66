//! The table of all gRPC methods. A new method needs one row here and its handler.

/// Expands `$callback! { { services of etcd } { gRPC's health service } }`. Each service has its methods as rows:
///
/// ```text
/// method: kind request => response, handler, [JSON paths], members, credentials, change, retry;
/// ```
///
/// | column | meaning |
/// |---|---|
/// | kind | `Unary`, `ServerStream` (of responses, with an end), `Subscription` (the same without an end), or `BothStreams` (without an end) |
/// | handler | function in `stanchion-front` |
/// | JSON paths | routes in the JSON gateway |
/// | members | whether a learner serves the method (`AnyMember`) or not (`Voter`) |
/// | credentials | requirement while authentication is enabled: `Nothing`, any valid `Identity`, the role `Root`, or permissions that depend on the request's `Content` |
/// | change | largest possible change, for the audit log: `Nothing`, `Data`, or `Administration` |
/// | retry | whether the client retries after an unknown outcome (`Always`) or only an `Unsent` request, as etcd's Go client does |
///
/// All names are resolved where the macro is used.
#[doc(hidden)]
#[macro_export]
macro_rules! grpc_methods {
    ($callback:ident) => {
        $callback! {
            {
                "etcdserverpb.KV" {
                    Range: Unary RangeRequest => RangeResponse, kv::range, ["/v3/kv/range"], AnyMember, Content, Nothing, Always;
                    Put: Unary PutRequest => PutResponse, kv::put, ["/v3/kv/put"], Voter, Content, Data, Unsent;
                    DeleteRange: Unary DeleteRangeRequest => DeleteRangeResponse, kv::delete_range, ["/v3/kv/deleterange"], Voter, Content, Data, Unsent;
                    Txn: Unary TxnRequest => TxnResponse, kv::txn, ["/v3/kv/txn"], Voter, Content, Data, Unsent;
                    RangeStream: ServerStream RangeRequest => RangeStreamResponse, kv::range_stream, [], Voter, Content, Nothing, Always;
                    Compact: Unary CompactionRequest => CompactionResponse, kv::compact, ["/v3/kv/compaction"], Voter, Root, Data, Unsent;
                }
                "etcdserverpb.Watch" {
                    Watch: BothStreams WatchRequest => WatchResponse, watch::watch, ["/v3/watch"], Voter, Content, Nothing, Always;
                }
                "etcdserverpb.Lease" {
                    LeaseGrant: Unary LeaseGrantRequest => LeaseGrantResponse, lease::grant, ["/v3/lease/grant"], Voter, Identity, Data, Always;
                    LeaseRevoke: Unary LeaseRevokeRequest => LeaseRevokeResponse, lease::revoke, ["/v3/lease/revoke", "/v3/kv/lease/revoke"], Voter, Identity, Data, Always;
                    LeaseKeepAlive: BothStreams LeaseKeepAliveRequest => LeaseKeepAliveResponse, lease::keep_alive, ["/v3/lease/keepalive"], Voter, Content, Nothing, Always;
                    LeaseTimeToLive: Unary LeaseTimeToLiveRequest => LeaseTimeToLiveResponse, lease::time_to_live, ["/v3/lease/timetolive", "/v3/kv/lease/timetolive"], Voter, Identity, Nothing, Always;
                    LeaseLeases: Unary LeaseLeasesRequest => LeaseLeasesResponse, lease::leases, ["/v3/lease/leases", "/v3/kv/lease/leases"], Voter, Identity, Nothing, Always;
                }
                "etcdserverpb.Cluster" {
                    MemberList: Unary MemberListRequest => MemberListResponse, cluster::list, ["/v3/cluster/member/list"], Voter, Identity, Nothing, Always;
                    MemberAdd: Unary MemberAddRequest => MemberAddResponse, cluster::add, ["/v3/cluster/member/add"], Voter, Root, Administration, Unsent;
                    MemberRemove: Unary MemberRemoveRequest => MemberRemoveResponse, cluster::remove, ["/v3/cluster/member/remove"], Voter, Root, Administration, Unsent;
                    MemberUpdate: Unary MemberUpdateRequest => MemberUpdateResponse, cluster::update, ["/v3/cluster/member/update"], Voter, Root, Administration, Unsent;
                    MemberPromote: Unary MemberPromoteRequest => MemberPromoteResponse, cluster::promote, ["/v3/cluster/member/promote"], Voter, Root, Administration, Unsent;
                }
                "etcdserverpb.Maintenance" {
                    Status: Unary StatusRequest => StatusResponse, maintenance::status, ["/v3/maintenance/status"], AnyMember, Identity, Nothing, Always;
                    // The handler requires the role `root` for raising and clearing alarms.
                    Alarm: Unary AlarmRequest => AlarmResponse, maintenance::alarm, ["/v3/maintenance/alarm"], Voter, Identity, Administration, Always;
                    Defragment: Unary DefragmentRequest => DefragmentResponse, maintenance::defragment, ["/v3/maintenance/defragment"], AnyMember, Root, Nothing, Unsent;
                    Hash: Unary HashRequest => HashResponse, maintenance::hash, ["/v3/maintenance/hash"], Voter, Root, Nothing, Always;
                    HashKV: Unary HashKvRequest => HashKvResponse, maintenance::hash_kv, ["/v3/maintenance/hashkv"], AnyMember, Root, Nothing, Always;
                    Snapshot: ServerStream SnapshotRequest => SnapshotResponse, maintenance::snapshot, ["/v3/maintenance/snapshot"], AnyMember, Root, Nothing, Always;
                    MoveLeader: Unary MoveLeaderRequest => MoveLeaderResponse, maintenance::move_leader, ["/v3/maintenance/transfer-leadership"], Voter, Root, Nothing, Always;
                    Downgrade: Unary DowngradeRequest => DowngradeResponse, downgrade::downgrade, ["/v3/maintenance/downgrade"], Voter, Root, Nothing, Unsent;
                }
                "etcdserverpb.Auth" {
                    Authenticate: Unary AuthenticateRequest => AuthenticateResponse, auth::authenticate, ["/v3/auth/authenticate"], Voter, Nothing, Nothing, Always;
                    AuthStatus: Unary AuthStatusRequest => AuthStatusResponse, auth::status, ["/v3/auth/status"], Voter, Content, Nothing, Always;
                    AuthEnable: Unary AuthEnableRequest => AuthEnableResponse, auth::enable, ["/v3/auth/enable"], Voter, Content, Administration, Unsent;
                    AuthDisable: Unary AuthDisableRequest => AuthDisableResponse, auth::disable, ["/v3/auth/disable"], Voter, Content, Administration, Unsent;
                    UserAdd: Unary AuthUserAddRequest => AuthUserAddResponse, auth::user_add, ["/v3/auth/user/add"], Voter, Content, Administration, Unsent;
                    UserGet: Unary AuthUserGetRequest => AuthUserGetResponse, auth::user_get, ["/v3/auth/user/get"], Voter, Content, Nothing, Always;
                    UserList: Unary AuthUserListRequest => AuthUserListResponse, auth::user_list, ["/v3/auth/user/list"], Voter, Content, Nothing, Always;
                    UserDelete: Unary AuthUserDeleteRequest => AuthUserDeleteResponse, auth::user_delete, ["/v3/auth/user/delete"], Voter, Content, Administration, Unsent;
                    UserChangePassword: Unary AuthUserChangePasswordRequest => AuthUserChangePasswordResponse, auth::user_change_password, ["/v3/auth/user/changepw"], Voter, Content, Administration, Unsent;
                    UserGrantRole: Unary AuthUserGrantRoleRequest => AuthUserGrantRoleResponse, auth::user_grant_role, ["/v3/auth/user/grant"], Voter, Content, Administration, Unsent;
                    UserRevokeRole: Unary AuthUserRevokeRoleRequest => AuthUserRevokeRoleResponse, auth::user_revoke_role, ["/v3/auth/user/revoke"], Voter, Content, Administration, Unsent;
                    RoleAdd: Unary AuthRoleAddRequest => AuthRoleAddResponse, auth::role_add, ["/v3/auth/role/add"], Voter, Content, Administration, Unsent;
                    RoleGet: Unary AuthRoleGetRequest => AuthRoleGetResponse, auth::role_get, ["/v3/auth/role/get"], Voter, Content, Nothing, Always;
                    RoleList: Unary AuthRoleListRequest => AuthRoleListResponse, auth::role_list, ["/v3/auth/role/list"], Voter, Content, Nothing, Always;
                    RoleDelete: Unary AuthRoleDeleteRequest => AuthRoleDeleteResponse, auth::role_delete, ["/v3/auth/role/delete"], Voter, Content, Administration, Unsent;
                    RoleGrantPermission: Unary AuthRoleGrantPermissionRequest => AuthRoleGrantPermissionResponse, auth::role_grant, ["/v3/auth/role/grant"], Voter, Content, Administration, Unsent;
                    RoleRevokePermission: Unary AuthRoleRevokePermissionRequest => AuthRoleRevokePermissionResponse, auth::role_revoke, ["/v3/auth/role/revoke"], Voter, Content, Administration, Unsent;
                }
                // Locks and elections consist of KV, Lease and Watch calls, which are checked individually.
                "v3lockpb.Lock" {
                    Lock: Unary LockRequest => LockResponse, concurrency::lock, ["/v3/lock/lock"], Voter, Content, Data, Unsent;
                    Unlock: Unary UnlockRequest => UnlockResponse, concurrency::unlock, ["/v3/lock/unlock"], Voter, Content, Data, Always;
                }
                "v3electionpb.Election" {
                    Campaign: Unary CampaignRequest => CampaignResponse, concurrency::campaign, ["/v3/election/campaign"], Voter, Content, Data, Unsent;
                    Proclaim: Unary ProclaimRequest => ProclaimResponse, concurrency::proclaim, ["/v3/election/proclaim"], Voter, Content, Data, Unsent;
                    Leader: Unary LeaderRequest => LeaderResponse, concurrency::leader, ["/v3/election/leader"], Voter, Content, Nothing, Always;
                    Observe: Subscription LeaderRequest => LeaderResponse, concurrency::observe, ["/v3/election/observe"], Voter, Content, Nothing, Always;
                    Resign: Unary ResignRequest => ResignResponse, concurrency::resign, ["/v3/election/resign"], Voter, Content, Data, Always;
                }
            }
            {
                "grpc.health.v1.Health" {
                    Check: Unary HealthCheckRequest => HealthCheckResponse, grpc_health::check, [], Voter, Nothing, Nothing, Always;
                    List: Unary HealthListRequest => HealthListResponse, grpc_health::list, [], Voter, Nothing, Nothing, Always;
                    Watch: Subscription HealthCheckRequest => HealthCheckResponse, grpc_health::watch, [], Voter, Nothing, Nothing, Always;
                }
            }
        }
    };
}
