//! The channels and patterns of one connection.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::broadcast::Receiver;

use super::resp::{Reply, Word, text};
use super::verb::Topic;
use super::{Event, Port, glob};
use crate::meters::Watching;

/// The maximum number of subscriptions of one connection. Sentinel itself has some 50 channels.
const SUBSCRIPTIONS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 128;

#[derive(Default)]
pub(super) struct Subscriptions {
    names: BTreeSet<(Topic, Word)>,
    /// Present while the connection has a subscription.
    events: Option<(Receiver<Arc<[Event]>>, Watching)>,
}

impl Subscriptions {
    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    pub(super) fn add(
        &mut self,
        port: &Port,
        command: &str,
        topic: Topic,
        names: &[Word],
    ) -> Result<Reply, String> {
        let new = names
            .iter()
            .filter(|&name| !self.names.contains(&(topic, name.clone())));
        if self.names.len() + new.count() > SUBSCRIPTIONS_MAX
            || names.iter().any(|name| name.len() > NAME_BYTES_MAX)
        {
            return Err(format!(
                "ERR a connection may have {SUBSCRIPTIONS_MAX} subscriptions of {NAME_BYTES_MAX} bytes each"
            ));
        }
        let meters = port.listings.consensus.meters();
        self.events
            .get_or_insert_with(|| (port.events.subscribe(), meters.watcher("sentinel")));
        let add = |name: &Word| {
            self.names.insert((topic, name.clone()));
            self.confirmation(command, Reply::Bulk(name.clone()))
        };
        Ok(Reply::Several(names.iter().map(add).collect()))
    }

    /// Without names, removes all subscriptions of this kind.
    pub(super) fn remove(&mut self, command: &str, topic: Topic, names: &[Word]) -> Reply {
        let mut names = names.to_vec();
        if names.is_empty() {
            names.extend(
                self.names
                    .iter()
                    .filter(|subscription| subscription.0 == topic)
                    .map(|subscription| subscription.1.clone()),
            );
        }
        if names.is_empty() {
            return self.confirmation(command, Reply::NoBulk);
        }
        let remove = |name: Word| {
            self.names.remove(&(topic, name.clone()));
            self.confirmation(command, Reply::Bulk(name))
        };
        let replies = names.into_iter().map(remove).collect();
        if self.is_empty() {
            self.events = None;
        }
        Reply::Several(replies)
    }

    fn confirmation(&self, command: &str, name: Reply) -> Reply {
        Reply::Push(vec![text(command), name, Reply::Number(self.names.len())])
    }

    /// Waits for the events of the next change. Cancelling is safe. None if the client has missed a
    /// change. The protocol can signal that gap only by closing the connection.
    pub(super) async fn next(&mut self) -> Option<Arc<[Event]>> {
        let Some((events, _)) = &mut self.events else {
            return std::future::pending().await;
        };
        events.recv().await.ok()
    }

    pub(super) fn messages(&self, events: &[Event]) -> Reply {
        let mut messages = Vec::new();
        for (channel, message) in events {
            for (topic, name) in &self.names {
                let mut items = match topic {
                    Topic::Channel if name == channel.as_bytes() => vec![text("message")],
                    Topic::Pattern if glob::matches(name, channel.as_bytes()) => {
                        vec![text("pmessage"), Reply::Bulk(name.clone())]
                    }
                    Topic::Channel | Topic::Pattern => continue,
                };
                items.extend([text(channel), text(message)]);
                messages.push(Reply::Push(items));
            }
        }
        Reply::Several(messages)
    }
}
