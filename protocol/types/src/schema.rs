//! JSON schemas of the types that are not written as their fields. The API's OpenAPI documents use them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

use crate::capacity::{Sharing, Source};
use crate::data::DataUri;
use crate::ids::{
    AttemptNumber, ClusterName, DataName, GroupName, Namespace, NodeGroupName, PoolName, Region, Uid, WorkloadName,
    Zone,
};
use crate::kinds::{Count, Json, RuntimeSpec};
use crate::pool::{PoolPath, QuotaInput, Quotas, Resource};
use crate::resources::{Cpu, DataSize, Gpus, Memory, Money, Span};
use crate::sku::Sku;
use crate::workload::{Companion, IndexSet, NativeManifest, PodTemplate};

macro_rules! written_as {
    ($schema:expr => $($name:ident),+) => {$(
        impl JsonSchema for $name {
            fn schema_name() -> Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(generator: &mut SchemaGenerator) -> Schema {
                $schema(generator)
            }
        }
    )+};
}

written_as!(String::json_schema => ClusterName, DataName, GroupName, Namespace, PoolName, Region, WorkloadName, Zone);
written_as!(String::json_schema => DataUri, IndexSet, NodeGroupName, PoolPath, Resource, Sku, Source, Uid);
written_as!(u32::json_schema => AttemptNumber);
written_as!(amount => Cpu, DataSize, Gpus, Memory, Money, Span);
written_as!(any_object => Companion, NativeManifest, PodTemplate, RuntimeSpec);
written_as!(any_value => Count, Json, Sharing);
written_as!(BTreeMap::<String, QuotaInput>::json_schema => Quotas);

fn amount(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"x-kubernetes-int-or-string": true})
}

fn any_object(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

fn any_value(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"x-kubernetes-preserve-unknown-fields": true})
}
