"""The jobs of spark.py, run by Spark's own Python: spark_job.py words|windows JARS CLIENT FROM TO [CHECKPOINT forever|...]"""

import json
import sys

from pyspark.sql import SparkSession
from pyspark.sql import functions as f

what, jars, client, source, target, *rest = sys.argv[1:]
spark = (
    SparkSession.builder.master("local[2]")
    .config("spark.jars", jars)
    .config("spark.driver.memory", "1g")
    .config("spark.ui.enabled", "false")
    .config("spark.driver.extraJavaOptions", "-XX:+UseSerialGC -XX:TieredStopAtLevel=1")
    .config("spark.driver.host", "127.0.0.1")
    .config("spark.driver.bindAddress", "127.0.0.1")
    .config("spark.sql.shuffle.partitions", 2)
    .config("spark.sql.session.timeZone", "UTC")
    .getOrCreate()
)
kafka = {f"kafka.{k}": v for k, v in json.loads(client).items()}
records = (spark.read if what == "words" else spark.readStream).format("kafka").options(**kafka, subscribe=source, startingOffsets="earliest").load()
text = records.select(f.col("value").cast("string").alias("value"))

if what == "words":
    counts = text.select(f.explode(f.split("value", r"\s+")).alias("key")).groupBy("key").agg(f.count("*").cast("string").alias("value"))
    counts.write.format("kafka").options(**kafka, topic=target).save()
else:
    checkpoint, until = rest
    orders = text.select(f.from_json("value", "city string, cents long, at long").alias("o")).select("o.*").withColumn("time", f.timestamp_millis("at"))
    sums = (
        orders.withWatermark("time", "10 minutes")
        .groupBy(f.window("time", "10 minutes"), "city")
        .agg(f.count("*").alias("orders"), f.sum("cents").alias("cents"))
    )
    rows = sums.select(f.col("city").alias("key"), f.to_json(f.struct(f.unix_millis("window.start").alias("start"), "orders", "cents")).alias("value"))
    trigger = {"processingTime": "1 second"} if until == "forever" else {"availableNow": True}
    rows.writeStream.format("kafka").options(**kafka, topic=target, checkpointLocation=checkpoint).trigger(**trigger).start().awaitTermination()
