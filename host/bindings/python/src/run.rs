//! Runs futures for Python, either blocking or as asyncio futures.
//!
//! An asyncio future is completed on its event loop's thread. Results that arrive together are
//! delivered in a single wakeup of the loop, which takes a third as long as waking the loop for
//! each result. Guarantees that a signal interrupts a blocking wait, and that results for a closed
//! loop are dropped. Canceling an asyncio future aborts its operation.

use std::future::Future;
use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc;
use std::time::Duration;

use aspen_client::{Error, ErrorKind, spell_options};
use aspen_core::sync::Mutex;
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use tokio_real::runtime::{Builder, Handle, Runtime};
use tokio_real::task::AbortHandle;

use crate::caller_runtime::CallerRuntime;
use crate::greenlet::Greenlet;

/// The event loop of an asyncio client; `None` for a blocking client.
pub type Loop<'a, 'py> = Option<&'a Bound<'py, EventLoop>>;

/// An operation's result, or an asyncio future for it.
pub type Reply = PyResult<Py<PyAny>>;

/// A result that is converted to a Python object once the interpreter is available.
pub type Deferred = Box<dyn for<'py> FnOnce(Python<'py>) -> Reply + Send>;

/// An operation that has not started yet.
type Work = Pin<Box<dyn Future<Output = Result<Deferred, Error>> + Send>>;

/// Defers a conversion to a Python object until the interpreter is available.
pub fn defer(convert: impl for<'py> FnOnce(Python<'py>) -> Reply + Send + 'static) -> Deferred {
    Box::new(convert)
}

/// Defers the default conversion of a value.
pub fn plain(value: impl for<'py> IntoPyObject<'py> + Send + 'static) -> Deferred {
    defer(move |py| value.into_py_any(py))
}

/// Creates the exception in `aspen.errors` that is named after the error's kind.
pub fn exception(error: Error) -> PyErr {
    let create = |py: Python<'_>| {
        let class = py.import("aspen.errors")?.getattr(error.kind().name())?;
        let message = spell_options(&error, |name| name.replace('-', "_") + "=True");
        let exception = class.call1((message,))?;
        match error.kind() {
            ErrorKind::Conflict => {
                let keys: Vec<_> = error.conflicts().iter().map(|it| it.key.as_bytes()).collect();
                exception.setattr("keys", keys)?;
            }
            ErrorKind::FunctionFault => exception.setattr("log", error.log())?,
            _ => {}
        }
        Ok(PyErr::from_value(exception))
    };
    Python::attach(create).unwrap_or_else(|error: PyErr| error)
}

/// The interval at which a blocking wait checks for signals such as Ctrl-C.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(50);

/// How long to wait for operations to stop when the interpreter exits.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);

/// An object tied to the process that created it. Its threads and connections do not survive a
/// fork.
pub struct ProcessLocal<T> {
    /// Always `Some` until dropped.
    object: Option<T>,
    process: u32,
}

impl<T> ProcessLocal<T> {
    pub fn new(object: T) -> ProcessLocal<T> {
        ProcessLocal { object: Some(object), process: std::process::id() }
    }

    /// Returns the object, or `None` if called from a process other than the one that created it.
    pub fn here(&self) -> Option<&T> {
        self.object.as_ref().filter(|_| self.process == std::process::id())
    }

    /// Like [`Self::here`], but takes the object.
    pub fn into_inner(mut self) -> Option<T> {
        self.object.take_if(|_| self.process == std::process::id())
    }

    /// Returns the object, or an error in a forked process.
    pub fn get(&self) -> PyResult<&T> {
        let text = "the process was forked after the client connected; reconnect in the child \
            process (with gunicorn, connect in each worker or remove --preload)";
        self.here().ok_or_else(|| exception(Error::new(ErrorKind::Closed, text)))
    }
}

/// Wraps an object that this process's operations share.
pub fn shared<T>(object: T) -> ProcessLocal<Arc<T>> {
    ProcessLocal::new(Arc::new(object))
}

impl<T> Drop for ProcessLocal<T> {
    fn drop(&mut self) {
        if self.process != std::process::id() {
            // Leak the object: the threads needed to shut it down do not exist in this process.
            mem::forget(self.object.take());
        }
    }
}

/// The state of this process's async runtimes.
static THREADS: Mutex<Threads> = Mutex::new(Threads::None);

enum Threads {
    None,
    /// The runtimes of the process with this id. They are unusable after a fork.
    Running(u32, Runtimes),
    /// The interpreter is exiting.
    Stopped,
}

/// Each runtime starts on first use.
#[derive(Default)]
struct Runtimes {
    asyncio: Option<Runtime>,
    blocking: Option<CallerRuntime>,
}

impl Threads {
    fn of_this_process(&mut self) -> Result<&mut Runtimes, Error> {
        let process = std::process::id();
        match self {
            Threads::Running(owner, _) if *owner == process => {}
            Threads::Stopped => {}
            // The parent's threads do not exist here, so they cannot be joined.
            _ => mem::forget(mem::replace(self, Threads::Running(process, Runtimes::default()))),
        }
        match self {
            Threads::Running(_, runtimes) => Ok(runtimes),
            _ => Err(Error::new(ErrorKind::Closed, "the interpreter is shutting down")),
        }
    }
}

/// Returns the runtime of asyncio clients.
fn asyncio_runtime() -> PyResult<Handle> {
    let mut threads = THREADS.lock();
    let runtimes = threads.of_this_process().map_err(exception)?;
    if let Some(runtime) = &runtimes.asyncio {
        return Ok(runtime.handle().clone());
    }
    let runtime =
        Builder::new_multi_thread().worker_threads(2).enable_all().thread_name("aspen").build()?;
    Ok(runtimes.asyncio.insert(runtime).handle().clone())
}

/// Returns the runtime of blocking clients.
fn blocking_runtime() -> PyResult<CallerRuntime> {
    let mut threads = THREADS.lock();
    let runtimes = threads.of_this_process().map_err(exception)?;
    if let Some(runtime) = &runtimes.blocking {
        return Ok(runtime.clone());
    }
    Ok(runtimes.blocking.insert(CallerRuntime::start()?).clone())
}

/// Stops the operations that call into the interpreter, before it exits. Called by `atexit`.
#[pyfunction]
pub fn shutdown(py: Python<'_>) {
    let before = mem::replace(&mut *THREADS.lock(), Threads::Stopped);
    match before {
        Threads::Running(process, Runtimes { asyncio: Some(runtime), .. })
            if process == std::process::id() =>
        {
            py.detach(|| runtime.shutdown_timeout(SHUTDOWN_TIMEOUT));
        }
        other => mem::forget(other),
    }
}

/// Counts the background tasks of this library. The tests use it to detect leaked operations.
#[pyfunction]
pub fn running_tasks() -> PyResult<usize> {
    let asyncio = asyncio_runtime()?.metrics().num_alive_tasks();
    Ok(asyncio + blocking_runtime()?.handle().metrics().num_alive_tasks())
}

/// Runs `work`. Returns an asyncio future if given an event loop, and otherwise blocks and returns
/// the result.
pub fn run<F>(event_loop: Loop<'_, '_>, work: F) -> PyResult<Py<PyAny>>
where
    F: Future<Output = Result<Deferred, Error>> + Send + 'static,
{
    match event_loop {
        Some(event_loop) => {
            let running = event_loop.get().running(event_loop.py())?;
            Completions::begin(&running, &asyncio_runtime()?, Box::pin(work))
        }
        None => Python::attach(|py| match Greenlet::current(py, exception)? {
            Some(greenlet) => yield_for(&greenlet, py, Box::pin(work)),
            None => block_on(py, work)?(py),
        }),
    }
}

/// Runs `work`, and lets other greenlets run until it ends.
fn yield_for(greenlet: &Greenlet<'_>, py: Python<'_>, work: Work) -> Reply {
    let (sender, receiver) = mpsc::channel();
    let waker = greenlet.waker();
    let task = blocking_runtime()?.spawn(async move {
        // Sending fails if the greenlet was killed or has timed out.
        let _ = sender.send(work.await);
        drop(waker);
    });
    greenlet.wait().inspect_err(|_| task.abort())?;
    finish(py, receiver.try_recv().unwrap_or_else(|_| Err(interrupted())))
}

fn interrupted() -> Error {
    Error::new(ErrorKind::OutcomeUnknown, "the operation was interrupted")
}

/// Runs `work`, and waits for it without the GIL.
pub fn block_on<T: Send + 'static>(
    py: Python<'_>,
    work: impl Future<Output = Result<T, Error>> + Send + 'static,
) -> PyResult<T> {
    let mut work: Pin<Box<dyn Future<Output = _> + Send>> = Box::pin(work);
    let runtime = blocking_runtime()?;
    let error = loop {
        let wait = AssertUnwindSafe(|| runtime.wait(&mut work, SIGNAL_INTERVAL));
        match py.detach(|| catch_unwind(wait)) {
            Ok(Some(done)) => return done.map_err(exception),
            Ok(None) => {}
            // The panic hook has reported the cause.
            Err(_) => break exception(interrupted()),
        }
        if let Err(signal) = py.check_signals() {
            break signal;
        }
    };
    // Canceling an operation may spawn a task that releases its resources.
    let _context = runtime.handle().enter();
    drop(work);
    Err(error)
}

fn finish(py: Python<'_>, done: Result<Deferred, Error>) -> PyResult<Py<PyAny>> {
    done.map_err(exception)?(py)
}

/// Stands for whichever event loop is running, so that a client is not bound to one loop.
#[pyclass(frozen, module = "aspen._aspen")]
pub struct EventLoop {
    get_running_loop: Py<PyAny>,
    /// The queue of the loop that started the last operation. Each operation keeps its own
    /// reference, so replacing the queue loses no result.
    last: Mutex<Option<Py<Completions>>>,
}

#[pymethods]
impl EventLoop {
    #[new]
    fn new(py: Python<'_>) -> PyResult<EventLoop> {
        let get_running_loop = py.import("asyncio")?.getattr("get_running_loop")?.unbind();
        Ok(EventLoop { get_running_loop, last: Mutex::default() })
    }
}

impl EventLoop {
    /// Returns a queue for the loop that is running on this thread.
    fn running<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, Completions>> {
        let event_loop = self.get_running_loop.call0(py)?;
        if let Some(last) = &*self.last.lock()
            && last.get().event_loop.is(&event_loop)
        {
            return Ok(last.bind(py).clone());
        }
        let queue = Bound::new(py, Completions { event_loop, done: Mutex::default() })?;
        // Dropping a loop runs Python code, which must not happen while the lock is held.
        let _previous = self.last.lock().replace(queue.clone().unbind());
        Ok(queue)
    }
}

/// An asyncio event loop and its pending results.
#[pyclass(frozen, module = "aspen._aspen")]
struct Completions {
    event_loop: Py<PyAny>,
    done: Mutex<Vec<Completion>>,
}

/// An asyncio future and its result.
type Completion = (Py<PyAny>, Result<Deferred, Error>);

#[pymethods]
impl Completions {
    /// Completes the asyncio futures whose results have arrived. Runs on the event loop's thread.
    fn drain(&self, py: Python<'_>) -> PyResult<()> {
        let done = mem::take(&mut *self.done.lock());
        for (future, result) in done {
            // Skip futures that were canceled.
            if future.call_method0(py, "done")?.extract::<bool>(py)? {
                continue;
            }
            match finish(py, result) {
                Ok(value) => future.call_method1(py, "set_result", (value,))?,
                Err(error) => future.call_method1(py, "set_exception", (error.into_value(py),))?,
            };
        }
        Ok(())
    }
}

impl Completions {
    fn begin(this: &Bound<'_, Completions>, threads: &Handle, work: Work) -> Reply {
        let py = this.py();
        let future = this.get().event_loop.call_method0(py, "create_future")?;
        let this = this.clone().unbind();
        let task_future = future.clone_ref(py);
        let task = threads.spawn(async move {
            let result = work.await;
            let is_first = {
                let mut done = this.get().done.lock();
                done.push((task_future, result));
                done.len() == 1
            };
            if is_first {
                // `None` means that the interpreter is exiting.
                let _ = Python::try_attach(|py| wake(py, &this));
            }
        });
        future.call_method1(py, "add_done_callback", (AbortTask(task.abort_handle()),))?;
        Ok(future)
    }
}

/// The done callback of an asyncio future. Aborts the task if the future was canceled.
#[pyclass(frozen, module = "aspen._aspen")]
struct AbortTask(AbortHandle);

#[pymethods]
impl AbortTask {
    fn __call__(&self, _future: &Bound<'_, PyAny>) {
        // Aborting has no effect once the task has delivered its result, because no await points
        // remain.
        self.0.abort();
    }
}

fn wake(py: Python<'_>, this: &Py<Completions>) {
    let call = || {
        let drain = this.getattr(py, "drain")?;
        this.get().event_loop.call_method1(py, "call_soon_threadsafe", (drain,))
    };
    if call().is_err() {
        // The event loop is closed, so nothing is waiting for these results. Dropping them runs
        // Python code, so release the lock first.
        let _results = mem::take(&mut *this.get().done.lock());
    }
}
