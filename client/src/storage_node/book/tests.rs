use super::*;
use crate::Order;
use futures_util::FutureExt;
use std::sync::Arc;
use tenure_core::copies::StoredCopy;

fn order(item: &str, version: u64) -> CopyOrder {
    CopyOrder {
        kind: OrderKind::Verify,
        item: ItemName::new(item).unwrap(),
        version,
        checksum: None,
        size: 0,
        from: None,
    }
}

fn next(book: &Arc<OrderBook>) -> Option<Order> {
    OrderBook::next(book).now_or_never()
}

fn changed(book: &OrderBook) -> Vec<(String, OrderProgress)> {
    let status = book.news().expect("there is news");
    let row = |report: OrderReport| (report.item.as_str().to_owned(), report.progress);
    status.orders.into_iter().map(row).collect()
}

const HELD: StoredCopy = StoredCopy {
    version: 1,
    checksum: None,
    size: 3,
};

#[test]
fn an_order_is_handed_out_once_and_reported_until_withdrawn() {
    let book = Arc::new(OrderBook::new(7));
    book.take(vec![order("a", 1), order("b", 1)]);
    let first = next(&book).unwrap();
    assert_eq!(first.what(), &order("a", 1));
    book.take(vec![order("a", 1), order("b", 1)]);
    let second = next(&book).unwrap();
    assert_eq!(second.what(), &order("b", 1));
    assert!(next(&book).is_none());
    first.stored(HELD);
    second.moved(5);
    let expected = [
        ("a".to_owned(), OrderProgress::Stored(HELD)),
        ("b".to_owned(), OrderProgress::Moved(5)),
    ];
    assert_eq!(changed(&book), expected);
    assert!(book.news().is_none());
    book.take(vec![order("b", 1)]);
    assert_eq!(changed(&book), expected[1..]);
    assert!(second.is_wanted() && second.given_up().now_or_never().is_none());
    book.take(vec![]);
    assert!(!second.is_wanted());
    assert!(second.given_up().now_or_never().is_some());
    second.missing();
    assert_eq!(changed(&book), []);
}

#[test]
fn a_failed_order_is_retried_when_it_changes_or_is_issued_again() {
    let book = Arc::new(OrderBook::new(7));
    book.take(vec![order("a", 1)]);
    drop(next(&book).unwrap());
    assert!(matches!(changed(&book)[0].1, OrderProgress::Failed(_)));
    book.take(vec![order("a", 1)]);
    assert!(next(&book).is_none(), "it is the same order");
    let other = CopyOrder {
        size: 9,
        ..order("a", 1)
    };
    book.take(vec![other.clone()]);
    next(&book).unwrap().failed("disk full");
    book.take(vec![]);
    book.take(vec![other]);
    let again = next(&book).unwrap();
    again.stored(HELD);
    assert_eq!(
        changed(&book),
        [("a".to_owned(), OrderProgress::Stored(HELD))]
    );
}

#[test]
fn the_result_of_an_earlier_attempt_does_not_count_for_a_later_one() {
    let book = Arc::new(OrderBook::new(7));
    book.take(vec![order("a", 1)]);
    let early = next(&book).unwrap();
    book.take(vec![]);
    book.take(vec![order("a", 1)]);
    early.stored(HELD);
    assert_eq!(changed(&book), [("a".to_owned(), OrderProgress::Waiting)]);
    next(&book).unwrap().missing();
    assert_eq!(changed(&book), [("a".to_owned(), OrderProgress::Missing)]);
}

#[test]
fn an_order_withdrawn_early_is_never_handed_out() {
    let book = Arc::new(OrderBook::new(7));
    for version in 1..1_000 {
        book.take(vec![order("a", version)]);
    }
    assert_eq!(book.state.lock().waiting.len(), 1);
    assert_eq!(next(&book).unwrap().what().version, 999);
    assert!(next(&book).is_none());
}

#[test]
fn a_doubt_is_reported_until_an_order_names_its_item() {
    let book = OrderBook::new(7);
    book.suspect(&order("a", 1).item);
    book.take(Vec::new());
    assert_eq!(changed(&book), [("a".to_owned(), OrderProgress::Missing)]);
    book.take(vec![order("a", 1)]);
    assert_eq!(changed(&book), [("a".to_owned(), OrderProgress::Waiting)]);
}
