//! The names of tables.

use lineate_segment::versions::RowOrder;
use lineate_types::{HistoryId, ViewDefinition};

/// Marks [`RowOrder::Events`] in the number of a history that is sent to another node. Only stores of level 7 have such tables.
const EVENT_ORDER: u32 = 1 << 31;

/// Names a table. A table only keeps the rows that can win in one order, so a history has two while services read it in both.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TableId {
    pub(crate) history: HistoryId,
    pub(crate) order: RowOrder,
}

impl TableId {
    /// The table that answers for a view version.
    pub(crate) fn of(view: &ViewDefinition) -> Self {
        Self { history: view.history, order: RowOrder::of(view) }
    }

    /// How a request to another node names the table.
    pub(crate) fn encode(self) -> HistoryId {
        match self.order {
            RowOrder::Stored => self.history,
            RowOrder::Events => HistoryId(self.history.0 | EVENT_ORDER),
        }
    }

    /// The inverse of [`Self::encode`].
    pub(crate) fn decode(HistoryId(number): HistoryId) -> Self {
        let order = if number & EVENT_ORDER == 0 { RowOrder::Stored } else { RowOrder::Events };
        Self { history: HistoryId(number & !EVENT_ORDER), order }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_nodes_get_the_order_in_the_highest_bit() {
        for (order, sent) in [(RowOrder::Stored, 7), (RowOrder::Events, 0x8000_0007)] {
            let id = TableId { history: HistoryId(7), order };
            assert_eq!((id.encode().0, TableId::decode(HistoryId(sent))), (sent, id));
        }
    }
}
