//! A subscriber that keeps every span and event, and can block or panic where it is asked to.

use std::collections::BTreeMap;
use std::fmt::{Debug, Write};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Registry;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;

type Fields = BTreeMap<String, String>;

/// An event, as it was emitted.
#[derive(Clone, Debug)]
pub(crate) struct LoggedEvent {
    pub(crate) message: String,
    pub(crate) level: Level,
    pub(crate) fields: Fields,
    /// The name of the enclosing span.
    pub(crate) within: Option<String>,
    pub(crate) thread: String,
}

/// A span, as it was opened, filled and closed.
#[derive(Clone, Debug)]
pub(crate) struct LoggedSpan {
    id: u64,
    pub(crate) name: String,
    pub(crate) fields: Fields,
    pub(crate) parent: Option<String>,
    pub(crate) closed: bool,
}

/// How the subscriber misbehaves on an event about a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Misbehaviour {
    Block,
    Panic,
}

#[derive(Default)]
pub(crate) struct Captured {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    events: Vec<LoggedEvent>,
    spans: Vec<LoggedSpan>,
    misbehaviour: Option<Misbehaviour>,
    times_misbehaved: usize,
}

impl Captured {
    pub(crate) fn clear(&self) {
        *self.lock() = State::default();
        self.changed.notify_all();
    }

    /// Sets the misbehaviour for later events; `None` unblocks a blocked thread.
    pub(crate) fn set_misbehaviour(&self, misbehaviour: Option<Misbehaviour>) {
        self.lock().misbehaviour = misbehaviour;
        self.changed.notify_all();
    }

    pub(crate) fn times_misbehaved(&self) -> usize {
        self.lock().times_misbehaved
    }

    /// The events on a resource, in order.
    pub(crate) fn on(&self, resource: &str) -> Vec<LoggedEvent> {
        let shown = format!("{resource:?}");
        let events = self.lock().events.clone();
        let on = |event: &LoggedEvent| event.fields.get("resource") == Some(&shown);
        events.into_iter().filter(on).collect()
    }

    pub(crate) fn events(&self) -> Vec<LoggedEvent> {
        self.lock().events.clone()
    }

    pub(crate) fn spans_on(&self, resource: &str) -> Vec<LoggedSpan> {
        let shown = format!("{resource:?}");
        let spans = self.lock().spans.clone();
        let on = |span: &LoggedSpan| span.fields.get("resource") == Some(&shown);
        spans.into_iter().filter(on).collect()
    }

    /// Everything captured, as text.
    pub(crate) fn text(&self) -> String {
        let state = self.lock();
        format!("{:?}{:?}", state.events, state.spans)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn misbehave(&self) {
        let mut state = self.lock();
        let Some(misbehaviour) = state.misbehaviour else {
            return;
        };
        state.times_misbehaved += 1;
        match misbehaviour {
            Misbehaviour::Block => {
                let blocks = |state: &mut State| state.misbehaviour == Some(Misbehaviour::Block);
                drop(
                    self.changed
                        .wait_while(state, blocks)
                        .unwrap_or_else(PoisonError::into_inner),
                );
            }
            Misbehaviour::Panic => {
                drop(state);
                panic!("the subscriber panics, as it was asked to");
            }
        }
    }
}

/// Installs the global subscriber and returns its store.
pub(crate) fn install() -> &'static Captured {
    let captured: &'static Captured = Box::leak(Box::default());
    let subscriber = Registry::default().with(Listener(captured));
    tracing::subscriber::set_global_default(subscriber).unwrap();
    captured
}

struct Listener(&'static Captured);

impl<S> Layer<S> for Listener
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let parent = context.span(id).and_then(|span| span.parent());
        let mut fields = Collected::default();
        attributes.record(&mut fields);
        self.0.lock().spans.push(LoggedSpan {
            id: id.into_u64(),
            name: attributes.metadata().name().to_owned(),
            fields: fields.0,
            parent: parent.map(|parent| parent.name().to_owned()),
            closed: false,
        });
        if self.0.lock().misbehaviour == Some(Misbehaviour::Panic) {
            self.0.misbehave();
        }
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, _: Context<'_, S>) {
        let mut fields = Collected::default();
        values.record(&mut fields);
        let mut state = self.0.lock();
        let open = |span: &&mut LoggedSpan| span.id == id.into_u64() && !span.closed;
        if let Some(span) = state.spans.iter_mut().rev().find(open) {
            span.fields.extend(fields.0);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let mut fields = Collected::default();
        event.record(&mut fields);
        let thread = std::thread::current();
        self.0.lock().events.push(LoggedEvent {
            message: fields.0.remove("message").unwrap_or_default(),
            level: *event.metadata().level(),
            fields: fields.0,
            within: context.event_span(event).map(|span| span.name().to_owned()),
            thread: thread.name().unwrap_or_default().to_owned(),
        });
        self.0.misbehave();
    }

    fn on_close(&self, id: Id, _: Context<'_, S>) {
        let mut state = self.0.lock();
        let open = |span: &&mut LoggedSpan| span.id == id.into_u64() && !span.closed;
        if let Some(span) = state.spans.iter_mut().rev().find(open) {
            span.closed = true;
        }
    }
}

/// Fields as text.
#[derive(Default)]
struct Collected(Fields);

impl Visit for Collected {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let mut text = String::new();
        write!(text, "{value:?}").unwrap();
        self.0.insert(field.name().to_owned(), text);
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name().to_owned(), value.to_owned());
    }
}
