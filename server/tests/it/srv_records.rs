//! Discovery with a test name server.

use std::net::{SocketAddr, UdpSocket};

use hickory_resolver::TokioResolver;
use hickory_resolver::config::{ConnectionConfig, NameServerConfig, ResolverConfig};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::op::{Message, ResponseCode};
use hickory_resolver::proto::rr::rdata::SRV;
use hickory_resolver::proto::rr::{Name, RData, Record, RecordType};
use stanchion_server::config::Endpoint;
use stanchion_server::discovery::srv::{SrvError, Wanted, find, listed};

/// Records with this port name a host without an address.
const UNRESOLVED: u16 = 99;

/// Starts a thread that answers SRV queries for one domain until the test ends.
fn name_server(records: Vec<(&'static str, u16)>) -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap();
    std::thread::spawn(move || {
        let mut packet = [0; 1500];
        while let Ok((length, client)) = socket.recv_from(&mut packet) {
            let question = Message::from_vec(&packet[..length]).unwrap();
            let query = question.queries[0].clone();
            let mut answer = Message::response(question.metadata.id, question.metadata.op_code);
            answer.add_query(query.clone());
            for (service, port) in &records {
                let name = Name::from_ascii(format!("_{service}._tcp.example.test.")).unwrap();
                if query.query_type() == RecordType::SRV && *query.name() == name {
                    let host = if *port == UNRESOLVED { "down.example.test." } else { "localhost." };
                    let srv = SRV::new(0, 0, *port, Name::from_ascii(host).unwrap());
                    answer.add_answer(Record::from_rdata(name, 60, RData::SRV(srv)));
                }
            }
            if answer.answers.is_empty() {
                answer.metadata.response_code = ResponseCode::NXDomain;
            }
            socket.send_to(&answer.to_vec().unwrap(), client).unwrap();
        }
    });
    address
}

fn resolver(server: SocketAddr) -> TokioResolver {
    let mut connection = ConnectionConfig::udp();
    connection.port = server.port();
    let server = NameServerConfig::new(server.ip(), true, vec![connection]);
    let config = ResolverConfig::from_parts(None, Vec::new(), vec![server]);
    TokioResolver::builder_with_config(config, TokioRuntimeProvider::default()).build().unwrap()
}

#[tokio::test]
async fn srv_records_name_the_initial_members() {
    let records = vec![
        ("etcd-server", 11),
        ("etcd-server", 12),
        ("etcd-server", 13),
        ("etcd-server-ssl-prod", 21),
        ("etcd-server-prod", 22),
    ];
    let resolver = resolver(name_server(records));
    let advertised = [Endpoint::parse("http://127.0.0.1:12").unwrap()];
    let wanted = Wanted { domain: "example.test", service_suffix: "", name: "own", advertised: &advertised };
    assert_eq!(
        find(&resolver, &wanted).await.unwrap(),
        ["0=http://localhost:11", "own=http://localhost:12", "1=http://localhost:13"]
    );

    // Records of both services, with the suffix that separates clusters in one domain.
    let advertised = [Endpoint::parse("http://127.0.0.1:22").unwrap()];
    let suffixed = Wanted { service_suffix: "prod", advertised: &advertised, ..wanted };
    assert_eq!(
        find(&resolver, &suffixed).await.unwrap(),
        ["0=https://localhost:21", "own=http://localhost:22"]
    );
    // A record with the other scheme does not match this member.
    let advertised = [Endpoint::parse("http://127.0.0.1:21").unwrap()];
    let wrong = Wanted { service_suffix: "prod", advertised: &advertised, ..wanted };
    let refused = find(&resolver, &wrong).await.unwrap_err();
    assert!(matches!(&refused, SrvError::NotAmong { .. }), "{refused}");

    let advertised = [Endpoint::parse("http://127.0.0.1:99").unwrap()];
    let unknown = Wanted { advertised: &advertised, ..wanted };
    let refused = find(&resolver, &unknown).await.unwrap_err();
    assert!(
        refused.to_string().contains("cannot find local etcd member \"own\" in SRV records"),
        "{refused}"
    );
    let nowhere = Wanted { domain: "other.test", ..wanted };
    let refused = find(&resolver, &nowhere).await.unwrap_err();
    assert!(refused.to_string().contains("error querying DNS SRV records for _etcd-server-ssl"), "{refused}");
}

#[tokio::test]
async fn the_list_of_auto_join_keeps_a_member_without_an_address() {
    let resolver = resolver(name_server(vec![("etcd-server", 11), ("etcd-server", UNRESOLVED)]));
    let advertised = [Endpoint::parse("http://127.0.0.1:11").unwrap()];
    let wanted = Wanted { domain: "example.test", service_suffix: "", name: "own", advertised: &advertised };
    assert_eq!(listed(&resolver, &wanted).await.unwrap().to_string(), "http://down.example.test:99, own");
    let error = listed(&resolver, &Wanted { service_suffix: "other", ..wanted }).await.unwrap_err();
    assert!(error.contains("it names no member"), "{error}");
}
