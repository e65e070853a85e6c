//! DescribeCluster (60), versions 0 to 2: the brokers that have the client's listener.
//!
//! Asked for controllers (endpoint type 2) it answers MISMATCHED_ENDPOINT_TYPE, as any broker listener does. A follower
//! that is silent or out of sync counts as fenced.

use pillion_wire::ErrorCode;
use pillion_wire::messages::describe_cluster::DescribeClusterBroker;
use pillion_wire::messages::{DescribeClusterRequest, DescribeClusterResponse};

use super::permitted_operations::on_cluster;
use super::topology::{Node, Topology};
use crate::api::dispatch::{Call, Flow};

const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

/// Answers.
pub(crate) fn handle(call: Call, request: DescribeClusterRequest) -> Flow {
    let broker = &call.broker;
    let error = match request.endpoint_type {
        BROKERS => None,
        CONTROLLERS => {
            Some((ErrorCode::MismatchedEndpointType, "this is a broker endpoint, not a controller endpoint".to_owned()))
        }
        other => Some((ErrorCode::UnsupportedEndpointType, format!("unknown endpoint type {other}"))),
    };
    if let Some((code, message)) = error {
        let (error_code, error_message) = (code.code(), Some(message));
        return call.answer(&DescribeClusterResponse {
            error_code,
            error_message,
            ..DescribeClusterResponse::default()
        });
    }
    let topology = Topology::new(broker, &call.session.listener);
    let listed = |node: &Node| DescribeClusterBroker {
        broker_id: node.id,
        host: node.host.clone(),
        port: node.port.into(),
        is_fenced: node.is_fenced,
        ..DescribeClusterBroker::default()
    };
    let nodes = topology.nodes.iter().filter(|node| request.include_fenced_brokers || !node.is_fenced);
    let response = DescribeClusterResponse {
        cluster_id: broker.cluster_id.clone(),
        controller_id: topology.controller_id(),
        brokers: nodes.map(listed).collect(),
        cluster_authorized_operations: on_cluster(&call.access(), request.include_cluster_authorized_operations),
        ..DescribeClusterResponse::default()
    };
    call.answer(&response)
}
