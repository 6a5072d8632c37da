//! Aggregate functions that replace those of the engine, under the same names.
//!
//! Most only compute in another type ([`conversion`]). Frames that slide ([`sliding`]) and percentiles ([`percentile`]) have accumulators
//! of their own.
//!
//! Deliberately absent: the simplifications of the engine, which would bring back its own functions and unchecked arithmetic.

mod conversion;
mod moments;
mod percentile;
mod sliding;

use std::sync::Arc;

use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DECIMAL128_MAX_SCALE, DataType, FieldRef};
use conversion::{Conversion, Converted};
use datafusion::{
    common::ScalarValue,
    error::Result as EngineResult,
    execution::SessionStateDefaults,
    logical_expr::{
        Accumulator, AggregateUDF, AggregateUDFImpl, Documentation, GroupsAccumulator, ReversedUDAF,
        Signature, StatisticsArgs,
        function::{AccumulatorArgs, StateFieldsArgs},
        utils::AggregateOrderSensitivity,
    },
};
use percentile::Percentile;

use crate::corrections::{
    Rules,
    scalar::decimals::{in_256_bits, median_type, quotient_type},
};

/// The places that an average of decimals has beyond those of its values, in the first revision.
const ADDED_PLACES: i8 = 4;

/// All aggregate functions of queries. With wide rules, an average of decimals has 256 bits.
pub(crate) fn aggregate_functions(rules: Rules) -> Vec<Arc<AggregateUDF>> {
    let (is_wide, corrects) = (rules.is_wide, rules.revision.corrects_sql());
    let correct = |stock: Arc<AggregateUDF>| {
        let has_changed = matches!(stock.name(), "avg" | "median" | "percentile_cont" | "bit_xor");
        let is_wrong = corrects && moments::statistic(stock.name()).is_some();
        if !has_changed && !is_wrong {
            return stock;
        }
        let is_percentile = stock.name() == "percentile_cont";
        let signature = if is_percentile { percentile::signature() } else { stock.signature().clone() };
        Arc::new(Corrected { stock, signature, is_wide, corrects }.into())
    };
    SessionStateDefaults::default_aggregate_functions().into_iter().map(correct).collect()
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Corrected {
    stock: Arc<AggregateUDF>,
    signature: Signature,
    is_wide: bool,
    /// If not, it only keeps the values and types that `DataFusion` 55 gave the first revision.
    corrects: bool,
}

/// How the function of the engine is called in another type.
struct InnerCall {
    conversion: Conversion,
    arguments: Vec<FieldRef>,
    result: FieldRef,
}

impl Corrected {
    fn conversion(&self, values: &DataType) -> Option<Conversion> {
        match self.corrects {
            true => Conversion::of(self.name(), values),
            false => Conversion::in_first_revision(self.name(), values),
        }
    }

    /// Returns `None` if the arguments need no conversion.
    fn inner_call(&self, arguments: &[FieldRef]) -> EngineResult<Option<InnerCall>> {
        let Some((first, others)) = arguments.split_first() else { return Ok(None) };
        let Some(conversion) = self.conversion(first.data_type()) else { return Ok(None) };
        let converted = Arc::new(first.as_ref().clone().with_data_type(conversion.inner_type.clone()));
        let arguments = [&[converted], others].concat();
        Ok(Some(InnerCall { conversion, result: self.stock.return_field(&arguments)?, arguments }))
    }

    /// Creates an accumulator for the converted arguments, if they need a conversion. `boxed` hides that.
    fn converted<A>(
        &self,
        call: AccumulatorArgs<'_>,
        create: impl FnOnce(AccumulatorArgs<'_>) -> EngineResult<A>,
        boxed: fn(Converted<A>) -> A,
    ) -> EngineResult<A> {
        let Some(InnerCall { conversion, arguments, result }) = self.inner_call(call.expr_fields)? else {
            return create(call);
        };
        let result_type = call.return_type().clone();
        let inner = create(AccumulatorArgs { return_field: result, expr_fields: &arguments, ..call })?;
        Ok(boxed(Converted { inner, conversion, result_type }))
    }

    fn is_percentile(&self, call: &AccumulatorArgs<'_>) -> bool {
        self.corrects
            && self.name() == "percentile_cont"
            && call.expr_fields.iter().all(|field| field.data_type().is_floating())
    }
}

impl AggregateUDFImpl for Corrected {
    fn return_type(&self, arguments: &[DataType]) -> EngineResult<DataType> {
        match (self.name(), arguments) {
            // The engine would take 256 bits for an average that needs more than 38 digits.
            ("avg", &[DataType::Decimal128(digits, scale)]) if !self.corrects => Ok(DataType::Decimal128(
                (digits + ADDED_PLACES.unsigned_abs()).min(DECIMAL128_MAX_PRECISION),
                (scale + ADDED_PLACES).min(DECIMAL128_MAX_SCALE),
            )),
            _ if !self.corrects => self.stock.return_type(arguments),
            ("avg", [values]) if values.is_decimal() && self.is_wide => {
                Ok(quotient_type(&in_256_bits(values)))
            }
            ("avg", [values]) if values.is_decimal() => Ok(quotient_type(values)),
            ("median", [values]) if values.is_decimal() => Ok(median_type(values)),
            _ => self.stock.return_type(arguments),
        }
    }

    fn accumulator(&self, call: AccumulatorArgs<'_>) -> EngineResult<Box<dyn Accumulator>> {
        let create = |inner: AccumulatorArgs<'_>| -> EngineResult<Box<dyn Accumulator>> {
            // This also checks the arguments.
            let stock = self.stock.accumulator(inner.clone())?;
            Ok(if self.is_percentile(&inner) { Box::new(Percentile::new(&inner)?) } else { stock })
        };
        self.converted(call, create, |converted| Box::new(converted))
    }

    fn create_sliding_accumulator(&self, call: AccumulatorArgs<'_>) -> EngineResult<Box<dyn Accumulator>> {
        if self.is_percentile(&call) {
            return self.accumulator(call);
        }
        let create = if self.corrects { sliding::accumulator } else { sliding::in_first_revision };
        self.converted(call, |inner| create(&self.stock, inner), |converted| Box::new(converted))
    }

    fn groups_accumulator_supported(&self, call: AccumulatorArgs<'_>) -> bool {
        // For groups, the engine computes `corr` in another order, which changes its last digit.
        self.name() != "corr" && !self.is_percentile(&call) && self.stock.groups_accumulator_supported(call)
    }

    fn create_groups_accumulator(
        &self,
        call: AccumulatorArgs<'_>,
    ) -> EngineResult<Box<dyn GroupsAccumulator>> {
        self.converted(
            call,
            |inner| self.stock.create_groups_accumulator(inner),
            |converted| Box::new(converted),
        )
    }

    fn state_fields(&self, call: StateFieldsArgs<'_>) -> EngineResult<Vec<FieldRef>> {
        let mut fields = match self.inner_call(call.input_fields)? {
            Some(InnerCall { arguments, result, .. }) => self.stock.state_fields(StateFieldsArgs {
                input_fields: &arguments,
                return_field: result,
                ..call
            }),
            None => self.stock.state_fields(call),
        }?;
        // The engine also passes the fraction on, which is a constant here.
        if self.corrects && self.name() == "percentile_cont" {
            fields.truncate(1);
        }
        Ok(fields)
    }

    fn value_from_stats(&self, call: &StatisticsArgs<'_>) -> Option<ScalarValue> {
        self.stock.value_from_stats(call).filter(|_| self.conversion(call.return_type).is_none())
    }

    fn name(&self) -> &str {
        self.stock.name()
    }

    fn aliases(&self) -> &[String] {
        self.stock.aliases()
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, arguments: &[DataType]) -> EngineResult<Vec<DataType>> {
        self.stock.coerce_types(arguments)
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        self.stock.order_sensitivity()
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        self.stock.reverse_udf()
    }

    fn supports_within_group_clause(&self) -> bool {
        self.stock.supports_within_group_clause()
    }

    fn documentation(&self) -> Option<&Documentation> {
        self.stock.documentation()
    }
}
