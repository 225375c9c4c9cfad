"""Computes samples on Spark's executors, and splits them."""

from model import sample, save
from pyspark.sql import SparkSession

spark = SparkSession.builder.getOrCreate()
spark.sparkContext.setLogLevel("WARN")
points = spark.sparkContext.range(1000, numSlices=4).map(sample).collect()
spark.stop()
save("train.json", points[:800])
save("test.json", points[800:])
print(f"prepared {len(points)} samples")
