//! Sets and deletes the records from which other data are derived.

use super::State;
use crate::{Client, ClientId, Instance, Node, NodeId, ServiceName};
use std::sync::Arc;

impl State {
    pub(super) fn put_node(&mut self, node: Arc<Node>) {
        self.delete_node(node.id);
        if node.is_present() {
            self.derived.node_names.insert(node.name.clone(), node.id);
        }
        let id = node.id;
        self.nodes.insert(id, node);
        self.sync_holders(id);
    }

    pub(super) fn delete_node(&mut self, id: NodeId) {
        let Some(old) = self.nodes.remove(&id) else {
            return;
        };
        // Another node may have the name now. A roll-back restores records in key order. So the old owner
        // of the name can return while the new one is still here.
        if self.derived.node_names.get(&old.name) == Some(&id) {
            self.derived.node_names.remove(&old.name);
        }
    }

    pub(super) fn put_instance(&mut self, instance: Arc<Instance>) {
        let (service, node) = (instance.service.clone(), instance.node);
        let of_service = self.instances.entry(service.clone()).or_default();
        if of_service.insert(node, instance).is_none() {
            self.derived.instance_count = self.derived.instance_count.saturating_add(1);
            let services = self.derived.services_on.entry(node).or_default();
            services.insert(service.clone());
            self.add_holder(&service, node);
        }
    }

    pub(super) fn delete_instance(&mut self, service: &ServiceName, node: NodeId) {
        let Some(of_service) = self.instances.get_mut(service) else {
            return;
        };
        if of_service.remove(&node).is_none() {
            return;
        }
        if of_service.is_empty() {
            self.instances.remove(service);
        }
        self.remove_holder(service, node);
        self.derived.instance_count = self.derived.instance_count.saturating_sub(1);
        if let Some(services) = self.derived.services_on.get_mut(&node) {
            services.remove(service);
            if services.is_empty() {
                self.derived.services_on.remove(&node);
            }
        }
    }

    pub(super) fn put_client(&mut self, client: Arc<Client>) {
        self.delete_client(client.id);
        self.derived
            .clients_by_activity
            .insert((client.last_active, client.id));
        self.clients.insert(client.id, client);
    }

    pub(super) fn delete_client(&mut self, id: ClientId) {
        if let Some(old) = self.clients.remove(&id) {
            self.derived
                .clients_by_activity
                .remove(&(old.last_active, id));
        }
    }
}
