//! Methods under `dyn_async` behave like other async functions.

use std::fmt::Display;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use fluvial_macros::dyn_async;

type Shown = Box<dyn Display + Send>;

#[dyn_async]
trait Shelf: Send + Sync {
    async fn find(&self, prefix: &str, accepts: &(dyn Fn(&str) -> bool + Sync)) -> Option<&str>;

    async fn hold(self: Arc<Self>, first: Arc<()>, second: Arc<()>);

    async fn show(&self, (mut number, step): (u8, u8)) -> Shown {
        if number == 0 {
            return Box::new("none");
        }
        number += step;
        Box::new(number)
    }
}

struct Names(Vec<String>);

#[dyn_async]
impl Shelf for Names {
    async fn find(&self, prefix: &str, accepts: &(dyn Fn(&str) -> bool + Sync)) -> Option<&str> {
        self.0.iter().map(String::as_str).find(|name| name.starts_with(prefix) && accepts(name))
    }

    async fn hold(self: Arc<Self>, _: Arc<()>, _guard: Arc<()>) {}
}

fn ready<T>(future: impl Future<Output = T> + Send) -> T {
    match std::pin::pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => unreachable!(),
    }
}

#[test]
fn methods_borrow_destructure_and_convert_their_results() {
    let shelf: &dyn Shelf = &Names(vec!["ab".to_owned(), "abc".to_owned()]);
    assert_eq!(ready(shelf.find("a", &|name| name.len() > 2)), Some("abc"));
    assert_eq!([(0, 1), (2, 1)].map(|pair| ready(shelf.show(pair)).to_string()), ["none", "3"]);
}

#[test]
fn unused_arguments_live_as_long_as_the_future() {
    let shelf: Arc<dyn Shelf> = Arc::new(Names(Vec::new()));
    let guard = Arc::new(());
    let future = Arc::clone(&shelf).hold(Arc::clone(&guard), Arc::clone(&guard));
    assert_eq!((Arc::strong_count(&shelf), Arc::strong_count(&guard)), (2, 3));
    ready(future);
    assert_eq!((Arc::strong_count(&shelf), Arc::strong_count(&guard)), (1, 1));
}
