//! A handle that connects at its first use in each process.

use crate::error::Failure;
use crate::holder::{Holder, Observer};
use crate::operation::Operation;
use crate::process::{ProcessLocal, locked};
use crate::request::Request;
use crate::settings::Settings;
use futures_util::future::{BoxFuture, FutureExt, Shared, TryFutureExt};
use pyo3::prelude::*;
use quorumlock::any::Locks;
use quorumlock::{Election, Error, InMemory, Redlock, Released, Status, Verdict};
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
            // First, since connecting and waiting may cross a period's boundary.
            let period = request.period()?;
            request.acquire(&connection.await?.0, period).await
        })
    }

    fn holder(&self, resource: Vec<u8>) -> Operation {
        Operation::new(
            self.read(resource)
                .map_ok(|status| status.holder().map(Holder::new)),
        )
    }

    fn leader(&self, name: Vec<u8>) -> Operation {
        let election = self.election(name);
        Operation::new(async { Holder::of_leader(election.await?.leader().await) })
    }

    fn observe(&self, name: Vec<u8>) -> Observer {
        Observer::new(self.election(name))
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
        Operation::new(self.read(resource).map_ok(|status| match status.verdict() {
            Verdict::Held { token, .. } => (true, Some(token)),
            verdict => (verdict != Verdict::Free, None),
        }))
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

    fn election(&self, name: Vec<u8>) -> impl Future<Output = Result<Election, Failure>> + use<> {
        self.connection()
            .map(|connected| Ok(connected?.0.election(name)?))
    }

    fn read(&self, resource: Vec<u8>) -> impl Future<Output = Result<Status, Failure>> + use<> {
        let redlock = self.redlock("reading a lock's holder");
        async {
            let status = redlock.await?.status(resource).await?;
            match status.verdict() {
                Verdict::Unknown => Err(Failure::no_quorum(&status)),
                _ => Ok(status),
            }
        }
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
