//! Streams of other accounts, and the shadows that follow them.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use hashbrown::HashMap;
use parking_lot::{Mutex, RwLock};

use super::{Import, InvalidImport, MakeSink, Renaming, local_pattern, transform};
use crate::account::Account;
use crate::leaf_origin::LeafOrigin;
use crate::subscription::Subscription;

/// A stream of another account, as the importing account has it.
#[derive(Debug)]
pub struct StreamImport<S> {
    importer: Weak<Account<S>>,
    exporter: Weak<Account<S>>,
    subject: Box<[u8]>,
    local: Box<[u8]>,
    here: Renaming,
    there: Renaming,
    allow_trace: bool,
    share: bool,
    make: MakeSink<S>,
}

impl<S: Clone + PartialEq> StreamImport<S> {
    /// An import of `subject` of the exporting account as `local`, which may have placeholders.
    pub fn new(
        (importer, exporter): (&Arc<Account<S>>, &Arc<Account<S>>),
        subject: &[u8],
        local: &[u8],
        make: MakeSink<S>,
    ) -> Result<Self, InvalidImport> {
        let (here, there) = match transform(subject, local)? {
            Some(here) => {
                let there = here.reverse().map_err(|error| super::invalid(subject, local, error))?;
                (Renaming::Mapped(Box::new(here)), Renaming::Mapped(Box::new(there)))
            }
            None if subject == local => (Renaming::Same, Renaming::Same),
            None => (Renaming::Fixed(local.into()), Renaming::Fixed(subject.into())),
        };
        Ok(Self {
            importer: Arc::downgrade(importer),
            exporter: Arc::downgrade(exporter),
            subject: subject.into(),
            // A literal subject has no tokens for placeholders to refer to.
            local: if subject::has_wildcard(subject) { local_pattern(local) } else { local.into() },
            here,
            there,
            allow_trace: false,
            share: false,
            make,
        })
    }

    /// Sets whether message traces continue in the importing account.
    #[must_use]
    pub fn with_allow_trace(self, allow_trace: bool) -> Self {
        Self { allow_trace, ..self }
    }

    /// Sets whether messages keep their stamps.
    #[must_use]
    pub fn with_share(self, share: bool) -> Self {
        Self { share, ..self }
    }

    /// What a subscription of the importing account has to follow in the exporting account; `None` if nothing.
    fn followed(&self, subscribed: &[u8]) -> Option<Vec<u8>> {
        let wanted = subject::intersection(subscribed, &self.local)?;
        if *wanted == *self.local {
            return Some(self.subject.to_vec());
        }
        match &self.there {
            Renaming::Same => Some(wanted),
            Renaming::Fixed(subject) => Some(subject.to_vec()),
            Renaming::Mapped(transform) => transform.apply_pattern(&wanted),
        }
    }
}

/// What stands in the exporting account for a subscription of the importing one.
#[derive(Debug)]
pub struct Shadow<S> {
    import: Arc<StreamImport<S>>,
    /// The subscription it stands for, as it is now.
    original: RwLock<Arc<Subscription<S>>>,
}

impl<S: Clone + PartialEq> Shadow<S> {
    /// The account whose subscription it stands for, unless it is gone.
    pub fn importer(&self) -> Option<Arc<Account<S>>> {
        self.import.importer.upgrade()
    }

    /// Whether any import between the same two accounts brings the subject `literal` as `local`.
    pub fn also_imports(&self, literal: &[u8], local: &[u8]) -> bool {
        let Some(importer) = self.importer() else { return false };
        importer.interest.streams.inner.lock().imports.iter().any(|import| {
            import.exporter.ptr_eq(&self.import.exporter)
                && subject::matches(literal, &import.subject)
                && import.here.apply(literal).is_some_and(|renamed| renamed == local)
        })
    }

    /// Whether message traces continue in the importing account.
    pub fn allows_trace(&self) -> bool {
        self.import.allow_trace
    }

    /// Whether messages keep their stamps.
    pub fn shares(&self) -> bool {
        self.import.share
    }

    /// The subscription it stands for.
    pub fn original(&self) -> Arc<Subscription<S>> {
        Arc::clone(&self.original.read())
    }

    /// The subject under which a message with this literal subject arrives, if it does.
    pub fn local_subject(&self, literal: &[u8], original: &Subscription<S>) -> Option<Vec<u8>> {
        let subject = self.import.here.apply(literal)?;
        // A fixed name may have wildcards. Its messages go to every subscription that overlaps it.
        if matches!(self.import.here, Renaming::Fixed(_)) {
            return Some(subject);
        }
        // A wildcard that stands twice in the local name is more than the exporting account can be asked for.
        // One shadow stands for all of a leafnode's subscriptions, and the leafnode matches them itself.
        (original.leaf.is_some() || subject::matches(&subject, &original.subject)).then_some(subject)
    }
}

/// A shadow with the account it is in.
type Placed<S> = (Weak<Account<S>>, Arc<Subscription<S>>, Arc<Import<S>>);

/// The streams that one account imports, and the shadows of its subscriptions.
#[derive(Debug)]
pub(crate) struct Streams<S> {
    /// Without imports no subscription has to look further than here.
    active: AtomicBool,
    inner: Mutex<Inner<S>>,
}

#[derive(Debug)]
struct Inner<S> {
    imports: Vec<Arc<StreamImport<S>>>,
    /// By the address of the original, which lives at least as long.
    shadows: HashMap<usize, Vec<Placed<S>>>,
}

impl<S> Default for Streams<S> {
    fn default() -> Self {
        let inner = Inner { imports: Vec::new(), shadows: HashMap::new() };
        Self { active: AtomicBool::new(false), inner: Mutex::new(inner) }
    }
}

impl<S: Clone + PartialEq> Streams<S> {
    /// Has the account such imports?
    #[inline]
    pub(crate) fn is_active(&self) -> bool {
        self.active.load(Relaxed)
    }

    /// Puts other imports in the place of those that were. `originals` gives the account's local subscriptions.
    pub(crate) fn replace(
        &self,
        imports: Vec<Arc<StreamImport<S>>>,
        originals: impl FnOnce() -> Vec<Arc<Subscription<S>>>,
    ) {
        let mut inner = self.inner.lock();
        if imports.is_empty() && inner.imports.is_empty() {
            return;
        }
        // From here on whoever subscribes waits for the lock, and then finds the new imports.
        self.active.store(!imports.is_empty(), Relaxed);
        inner.imports = imports;
        for (_, placed) in inner.shadows.drain() {
            end(placed);
        }
        for original in originals() {
            inner.follow(&original);
        }
    }

    /// A subscription was added.
    #[cold]
    pub(crate) fn follow(&self, original: &Arc<Subscription<S>>) {
        self.inner.lock().follow(original);
    }

    /// A subscription is gone.
    #[cold]
    pub(crate) fn leave(&self, original: &Arc<Subscription<S>>) {
        if let Some(placed) = self.inner.lock().shadows.remove(&address(original)) {
            end(placed);
        }
    }

    /// The queue weight of a leafnode's subscription changed.
    #[cold]
    pub(crate) fn copy_weight(&self, original: &Arc<Subscription<S>>) {
        for (account, shadow, _) in self.inner.lock().shadows.get(&address(original)).into_iter().flatten() {
            if let Some(account) = account.upgrade() {
                account.interest.set_weight_alone(account.name(), shadow, original.weight());
            }
        }
    }

    /// Another subscription stands in the place of one with the same subject and queue.
    #[cold]
    pub(crate) fn exchange(&self, old: &Arc<Subscription<S>>, new: &Arc<Subscription<S>>) {
        let mut inner = self.inner.lock();
        let Some(placed) = inner.shadows.remove(&address(old)) else { return };
        for (_, _, import) in &placed {
            if let Import::Shadow(shadow) = &**import {
                *shadow.original.write() = Arc::clone(new);
            }
        }
        inner.shadows.insert(address(new), placed);
    }
}

impl<S: Clone + PartialEq> Account<S> {
    /// The subjects that this account imports as streams from `exporter`, under the same name.
    pub fn streams_from(&self, exporter: &Self) -> Vec<Box<[u8]>> {
        self.map_streams_from(exporter, |import| {
            matches!(import.here, Renaming::Same).then(|| import.subject.clone())
        })
    }

    /// The subjects under which stream imports bring a literal subject of `exporter` into this account.
    pub fn imported_as(&self, exporter: &Self, literal: &[u8]) -> Vec<Vec<u8>> {
        self.map_streams_from(exporter, |import| {
            subject::matches(literal, &import.subject).then(|| import.here.apply(literal))?
        })
    }

    fn map_streams_from<T>(&self, exporter: &Self, map: impl Fn(&StreamImport<S>) -> Option<T>) -> Vec<T> {
        let inner = self.interest.streams.inner.lock();
        let imports = inner.imports.iter().filter(|import| std::ptr::eq(import.exporter.as_ptr(), exporter));
        imports.filter_map(|import| map(import)).collect()
    }
}

impl<S: Clone + PartialEq> Inner<S> {
    fn follow(&mut self, original: &Arc<Subscription<S>>) {
        // New imports may have found it already.
        if !original.has_shadows() || self.shadows.contains_key(&address(original)) {
            return;
        }
        let mut placed = Vec::new();
        for import in &self.imports {
            let Some(exporter) = import.exporter.upgrade() else { continue };
            let Some(subject) = import.followed(&original.subject) else { continue };
            let shadow = Shadow { import: Arc::clone(import), original: RwLock::new(Arc::clone(original)) };
            let shadow = Arc::new(Import::Shadow(shadow));
            let sink = (import.make)(Arc::clone(&shadow));
            let queue = original.queue.as_deref();
            let subscription = Arc::new(match original.leaf.as_deref() {
                Some(leaf) => {
                    let origin = LeafOrigin { import: Arc::as_ptr(import).addr(), ..leaf.clone() };
                    let queue = queue.map(|name| (name, original.weight()));
                    Subscription::leaf(sink, &subject, queue, Arc::new(origin))
                }
                None => Subscription::import(sink, &subject, queue, &original.sid)
                    .with_local_first(original.local_first),
            });
            if exporter.interest.insert_alone(exporter.name(), &subscription).is_ok() {
                placed.push((Arc::downgrade(&exporter), subscription, shadow));
            }
        }
        if !placed.is_empty() {
            self.shadows.insert(address(original), placed);
        }
    }
}

fn end<S: Clone + PartialEq>(placed: Vec<Placed<S>>) {
    for (account, subscription, _) in placed {
        if let Some(account) = account.upgrade() {
            account.interest.remove_alone(account.name(), &subscription);
        }
    }
}

fn address<S>(subscription: &Arc<Subscription<S>>) -> usize {
    Arc::as_ptr(subscription).addr()
}
