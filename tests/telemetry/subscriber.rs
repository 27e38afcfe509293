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
pub(crate) struct Told {
    pub(crate) message: String,
    pub(crate) level: Level,
    pub(crate) fields: Fields,
    /// The name of the enclosing span.
    pub(crate) within: Option<String>,
    pub(crate) thread: String,
}

/// A span, as it was opened, filled and closed.
#[derive(Clone, Debug)]
pub(crate) struct Spanned {
    id: u64,
    pub(crate) name: String,
    pub(crate) fields: Fields,
    pub(crate) parent: Option<String>,
    pub(crate) closed: bool,
}

/// How the subscriber misbehaves on an event about a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Harm {
    Block,
    Panic,
}

#[derive(Default)]
pub(crate) struct Heard {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    events: Vec<Told>,
    spans: Vec<Spanned>,
    harm: Option<Harm>,
    /// How often it was done.
    harmed: usize,
}

impl Heard {
    pub(crate) fn forget(&self) {
        *self.lock() = State::default();
        self.changed.notify_all();
    }

    /// Sets the misbehaviour for later events; `None` unblocks a blocked thread.
    pub(crate) fn harm(&self, harm: Option<Harm>) {
        self.lock().harm = harm;
        self.changed.notify_all();
    }

    pub(crate) fn harmed(&self) -> usize {
        self.lock().harmed
    }

    /// The events on a resource, in order.
    pub(crate) fn on(&self, resource: &str) -> Vec<Told> {
        let shown = format!("{resource:?}");
        let events = self.lock().events.clone();
        let on = |event: &Told| event.fields.get("resource") == Some(&shown);
        events.into_iter().filter(on).collect()
    }

    pub(crate) fn events(&self) -> Vec<Told> {
        self.lock().events.clone()
    }

    pub(crate) fn spans_on(&self, resource: &str) -> Vec<Spanned> {
        let shown = format!("{resource:?}");
        let spans = self.lock().spans.clone();
        let on = |span: &Spanned| span.fields.get("resource") == Some(&shown);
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

    fn suffer(&self) {
        let mut state = self.lock();
        let Some(harm) = state.harm else { return };
        state.harmed += 1;
        match harm {
            Harm::Block => {
                let blocks = |state: &mut State| state.harm == Some(Harm::Block);
                drop(
                    self.changed
                        .wait_while(state, blocks)
                        .unwrap_or_else(PoisonError::into_inner),
                );
            }
            Harm::Panic => {
                drop(state);
                panic!("the subscriber panics, as it was asked to");
            }
        }
    }
}

/// Makes it the subscriber of this process.
pub(crate) fn install() -> &'static Heard {
    let heard: &'static Heard = Box::leak(Box::default());
    let subscriber = Registry::default().with(Listener(heard));
    tracing::subscriber::set_global_default(subscriber).unwrap();
    heard
}

struct Listener(&'static Heard);

impl<S> Layer<S> for Listener
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let parent = context.span(id).and_then(|span| span.parent());
        let mut fields = Collected::default();
        attributes.record(&mut fields);
        self.0.lock().spans.push(Spanned {
            id: id.into_u64(),
            name: attributes.metadata().name().to_owned(),
            fields: fields.0,
            parent: parent.map(|parent| parent.name().to_owned()),
            closed: false,
        });
        if self.0.lock().harm == Some(Harm::Panic) {
            self.0.suffer();
        }
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, _: Context<'_, S>) {
        let mut fields = Collected::default();
        values.record(&mut fields);
        let mut state = self.0.lock();
        let open = |span: &&mut Spanned| span.id == id.into_u64() && !span.closed;
        if let Some(span) = state.spans.iter_mut().rev().find(open) {
            span.fields.extend(fields.0);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let mut fields = Collected::default();
        event.record(&mut fields);
        let thread = std::thread::current();
        self.0.lock().events.push(Told {
            message: fields.0.remove("message").unwrap_or_default(),
            level: *event.metadata().level(),
            fields: fields.0,
            within: context.event_span(event).map(|span| span.name().to_owned()),
            thread: thread.name().unwrap_or_default().to_owned(),
        });
        self.0.suffer();
    }

    fn on_close(&self, id: Id, _: Context<'_, S>) {
        let mut state = self.0.lock();
        let open = |span: &&mut Spanned| span.id == id.into_u64() && !span.closed;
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
