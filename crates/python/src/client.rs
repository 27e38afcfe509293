//! A handle that connects at its first use in each process.

use crate::error::Failure;
use crate::guard::Guard;
use crate::operation::Operation;
use crate::process::{ProcessLocal, locked};
use crate::request::Request;
use crate::settings::Settings;
use futures_util::future::{BoxFuture, FutureExt, Shared};
use pyo3::prelude::*;
use quorumlock::any::Locks;
use quorumlock::{Error, InMemory, Redlock, Released, Verdict};
use std::sync::Mutex;
use std::time::Duration;

/// Any caller can drive it, so a cancelled or blocked one does not hold up the others.
type Connection = Shared<BoxFuture<'static, Result<(Locks, Option<Box<InMemory>>), Error>>>;

#[pyclass(frozen)]
pub(crate) struct Client {
    settings: Settings,
    connection: Mutex<ProcessLocal<Connection>>,
}

#[pymethods]
impl Client {
    #[new]
    fn new(settings: Settings) -> Self {
        Self {
            settings,
            connection: Mutex::new(ProcessLocal::EMPTY),
        }
    }

    fn acquire(&self, request: Request) -> Operation {
        let connection = self.connection();
        Operation::new(async move {
            let lock = request.build(&connection.await?.0)?;
            Ok(Guard::new(lock.acquire().await?))
        })
    }

    /// Returns whether the token still owned the lock.
    fn release(&self, resource: Vec<u8>, token: String) -> Operation {
        let redlock = self.redlock("releasing by token");
        Operation::new(async move {
            Ok(redlock.await?.release(resource, &token).await? == Released::WasOurs)
        })
    }

    /// Returns whether the resource is locked, and the token that a quorum has.
    fn status(&self, resource: Vec<u8>) -> Operation {
        let redlock = self.redlock("reading a lock's owner");
        Operation::new(async move {
            match redlock.await?.status(resource).await?.verdict() {
                Verdict::Free => Ok((false, None)),
                Verdict::Held { token, .. } => Ok((true, Some(token))),
                Verdict::Unknown => Err(Failure::new("NoQuorum", "no quorum of masters answered")),
                _ => Ok((true, None)),
            }
        })
    }

    /// Closes this process's connection, if there is one. A later call connects again.
    fn close(&self, at_most: Duration) -> Option<Operation> {
        let mut current = std::mem::replace(&mut *locked(&self.connection), ProcessLocal::EMPTY);
        let connection = current.get()?.clone();
        Some(Operation::new(async move {
            if let Ok(Ok((locks, _))) = tokio::time::timeout(at_most, connection).await {
                let _left_to_expire = locks.close(at_most).await;
            }
            Ok(())
        }))
    }

    fn steal(&self, resource: Vec<u8>) -> Operation {
        self.in_memory(|masters| masters.steal(resource))
    }

    fn fail(&self, master: usize) -> Operation {
        self.inject(InMemory::fail, master)
    }

    fn hang(&self, master: usize) -> Operation {
        self.inject(InMemory::hang, master)
    }

    fn recover(&self, master: usize) -> Operation {
        self.inject(InMemory::recover, master)
    }
}

impl Client {
    fn connection(&self) -> Connection {
        let mut current = locked(&self.connection);
        if let Some(connection) = current.get()
            && !matches!(connection.peek(), Some(Err(_)))
        {
            return connection.clone();
        }
        let connection = self.settings.clone().connect().boxed().shared();
        *current = ProcessLocal::new(connection.clone());
        connection
    }

    fn redlock(
        &self,
        purpose: &'static str,
    ) -> impl Future<Output = Result<Redlock, Failure>> + use<> {
        self.connection().map(move |connected| match connected?.0 {
            Locks::Redlock(redlock) => Ok(redlock),
            _ => Err(Failure::needs_redis(purpose)),
        })
    }

    fn in_memory<T: for<'py> IntoPyObject<'py> + 'static>(
        &self,
        action: impl FnOnce(&InMemory) -> Result<T, Error> + Send + 'static,
    ) -> Operation {
        Operation::new(self.connection().map(|connected| match connected?.1 {
            Some(masters) => Ok(action(&masters)?),
            None => Err(Failure::new(
                "InvalidArgument",
                "the masters are not in memory",
            )),
        }))
    }

    fn inject(&self, fault: fn(&InMemory, usize), master: usize) -> Operation {
        self.in_memory(move |masters| {
            fault(masters, master);
            Ok(())
        })
    }
}
