//! Sends small requests to a store on one `BatchCommands` stream, which costs both sides much less CPU time than a
//! gRPC call for each.
//!
//! No request waits for others. A message has those that have arrived since the connection took the previous one. A
//! failure of the stream fails all of its requests, and the next request opens a new stream.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use ahash::AHashMap;
use ilmenite_proto::tikvpb::tikv_client::TikvClient;
use ilmenite_proto::tikvpb::{
    BatchCommandsRequest, BatchCommandsResponse, batch_commands_request, batch_commands_response,
};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use crate::transport::Channel;

pub(crate) type Command = batch_commands_request::request::Cmd;
pub(crate) type Reply = batch_commands_response::response::Cmd;

const COMMANDS_PER_MESSAGE: usize = 64;

pub(crate) struct CommandStream {
    channel: Channel,
    /// The runtime that serves the connection. A caller's runtime may end before the stream does.
    runtime: Handle,
    open: Mutex<Option<(SharedCommands, AbortOnDropHandle<()>)>>,
}

/// The commands of one stream, by id. Their number is bounded by that of the waiting callers.
#[derive(Default)]
struct Commands {
    last_id: u64,
    unsent: BTreeMap<u64, Command>,
    waiting: AHashMap<u64, oneshot::Sender<Option<Reply>>>,
    sender: Option<Waker>,
    failure: Option<Status>,
}

#[derive(Clone, Default)]
struct SharedCommands(Arc<Mutex<Commands>>);

/// A guard that withdraws a command whose caller has stopped waiting.
struct QueuedCommand(SharedCommands, u64);

impl Drop for QueuedCommand {
    fn drop(&mut self) {
        let mut commands = self.0.0.lock();
        commands.unsent.remove(&self.1);
        commands.waiting.remove(&self.1);
    }
}

impl CommandStream {
    pub(crate) fn new(channel: Channel, runtime: Handle) -> Self {
        CommandStream {
            channel,
            runtime,
            open: Mutex::default(),
        }
    }

    /// Sends the command and waits for its reply, without a time limit. `None` is a reply of an unknown kind.
    pub(crate) async fn call(&self, command: Command) -> Result<Option<Reply>, Status> {
        let (sender, reply) = oneshot::channel();
        let queued = self.current().push(command, sender);
        let failure = |_| queued.0.0.lock().failure.clone().unwrap_or_else(ended);
        reply.await.map_err(failure)
    }

    fn current(&self) -> SharedCommands {
        let mut open = self.open.lock();
        open.take_if(|(commands, _)| commands.0.lock().failure.is_some());
        let start = || {
            let commands = SharedCommands::default();
            let running = self.runtime.spawn(commands.clone().run(self.channel.clone()));
            (commands, AbortOnDropHandle::new(running))
        };
        open.get_or_insert_with(start).0.clone()
    }
}

impl Drop for CommandStream {
    /// Ends the stream of requests, which would otherwise keep the connection open.
    fn drop(&mut self) {
        if let Some((commands, _)) = self.open.get_mut() {
            commands.fail(ended());
        }
    }
}

fn ended() -> Status {
    Status::unavailable("the stream of requests has ended")
}

impl SharedCommands {
    fn push(self, command: Command, reply: oneshot::Sender<Option<Reply>>) -> QueuedCommand {
        let mut commands = self.0.lock();
        commands.last_id += 1;
        let (id, sender) = (commands.last_id, commands.sender.take());
        if commands.failure.is_none() {
            commands.unsent.insert(id, command);
            commands.waiting.insert(id, reply);
        }
        drop(commands);
        sender.into_iter().for_each(Waker::wake);
        QueuedCommand(self, id)
    }

    fn next_message(&self, context: &Context<'_>) -> Poll<Option<BatchCommandsRequest>> {
        let mut commands = self.0.lock();
        if commands.failure.is_some() {
            return Poll::Ready(None);
        }
        if commands.unsent.is_empty() {
            commands.sender = Some(context.waker().clone());
            return Poll::Pending;
        }
        let next = || {
            commands
                .unsent
                .pop_first()
                .map(|(id, command)| (id, batch_commands_request::Request { cmd: Some(command) }))
        };
        let (request_ids, requests) = std::iter::from_fn(next).take(COMMANDS_PER_MESSAGE).unzip();
        Poll::Ready(Some(BatchCommandsRequest {
            requests,
            request_ids,
        }))
    }

    fn deliver(&self, message: BatchCommandsResponse) {
        for (id, response) in message.request_ids.into_iter().zip(message.responses) {
            let caller = self.0.lock().waiting.remove(&id);
            if let Some(caller) = caller {
                // A caller that is gone needs no reply.
                let _ = caller.send(response.cmd);
            }
        }
    }

    fn fail(&self, status: Status) {
        let mut commands = self.0.lock();
        commands.failure.get_or_insert(status);
        commands.waiting.clear();
        commands.sender.take().into_iter().for_each(Waker::wake);
    }

    async fn run(self, channel: Channel) {
        let commands = self.clone();
        let messages = futures::stream::poll_fn(move |context| commands.next_message(context));
        // The store chooses how many replies a message has. The size of each reply is bounded by its request.
        let mut client = TikvClient::new(channel).max_decoding_message_size(usize::MAX);
        let receiving = async {
            let mut replies = client.batch_commands(messages).await?.into_inner();
            while let Some(message) = replies.message().await? {
                self.deliver(message);
            }
            Ok(())
        };
        self.fail(receiving.await.err().unwrap_or_else(ended));
    }
}
