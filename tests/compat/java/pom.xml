<!-- The jars that the Java drivers and the reference Kafka run from, in pinned versions; never built, only resolved. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>ottla</groupId><artifactId>compat</artifactId><version>1</version><packaging>pom</packaging>
  <profiles>
    <profile><id>kafka</id><dependencies>
      <dependency><groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId><version>${kafka.version}</version></dependency>
      <dependency><groupId>org.apache.kafka</groupId><artifactId>kafka-tools</artifactId><version>${kafka.version}</version></dependency>
      <dependency><groupId>org.apache.logging.log4j</groupId><artifactId>log4j-slf4j-impl</artifactId><version>2.25.5</version></dependency>
    </dependencies></profile>
    <!-- Aiven's plugin for the second tier, and a Kafka that it runs in: 4.4 has moved classes that it uses. -->
    <profile><id>older-kafka</id><dependencies>
      <dependency><groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId><version>4.0.2</version></dependency>
      <dependency><groupId>org.apache.kafka</groupId><artifactId>kafka-tools</artifactId><version>4.0.2</version></dependency>
      <dependency><groupId>org.apache.logging.log4j</groupId><artifactId>log4j-slf4j-impl</artifactId><version>2.25.5</version></dependency>
    </dependencies></profile>
    <profile><id>plugin</id><dependencies>
      <dependency><groupId>io.aiven</groupId><artifactId>tiered-storage-for-apache-kafka-core</artifactId><version>1.0.0</version></dependency>
      <dependency><groupId>io.aiven</groupId><artifactId>tiered-storage-for-apache-kafka-storage-filesystem</artifactId><version>1.0.0</version></dependency>
    </dependencies></profile>
    <!-- The oldest client that Kafka 4 still serves (KIP-896). -->
    <profile><id>old-client</id><dependencies>
      <dependency><groupId>org.apache.kafka</groupId><artifactId>kafka-clients</artifactId><version>2.1.1</version></dependency>
      <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-nop</artifactId><version>1.7.36</version></dependency>
    </dependencies></profile>
    <profile><id>avro</id><dependencies>
      <dependency><groupId>org.apache.avro</groupId><artifactId>avro</artifactId><version>1.12.1</version></dependency>
      <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-nop</artifactId><version>2.0.17</version></dependency>
    </dependencies></profile>
    <profile><id>mirror-maker</id><dependencies>
      <dependency><groupId>org.apache.kafka</groupId><artifactId>connect-mirror</artifactId><version>4.0.2</version></dependency>
    </dependencies></profile>
    <profile><id>streams</id><dependencies>
      <dependency><groupId>org.apache.kafka</groupId><artifactId>kafka-streams</artifactId><version>4.4.0</version></dependency>
      <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-nop</artifactId><version>1.7.36</version></dependency>
    </dependencies></profile>
    <profile><id>testcontainers</id><dependencies>
      <dependency><groupId>org.testcontainers</groupId><artifactId>testcontainers-kafka</artifactId><version>2.0.5</version></dependency>
      <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-simple</artifactId><version>1.7.36</version></dependency>
    </dependencies></profile>
    <!-- A release of every generation between the two. -->
    <profile><id>generations</id><build><plugins><plugin>
      <artifactId>maven-dependency-plugin</artifactId><configuration><artifactItems>
        <artifactItem><groupId>org.apache.kafka</groupId><artifactId>kafka-clients</artifactId><version>2.8.2</version></artifactItem>
        <artifactItem><groupId>org.apache.kafka</groupId><artifactId>kafka-clients</artifactId><version>3.0.2</version></artifactItem>
        <artifactItem><groupId>org.apache.kafka</groupId><artifactId>kafka-clients</artifactId><version>3.4.1</version></artifactItem>
        <artifactItem><groupId>org.apache.kafka</groupId><artifactId>kafka-clients</artifactId><version>3.7.2</version></artifactItem>
        <artifactItem><groupId>org.apache.kafka</groupId><artifactId>kafka-clients</artifactId><version>3.9.2</version></artifactItem>
        <artifactItem><groupId>org.apache.kafka</groupId><artifactId>kafka-clients</artifactId><version>4.0.2</version></artifactItem>
        <artifactItem><groupId>org.apache.kafka</groupId><artifactId>kafka-clients</artifactId><version>4.3.1</version></artifactItem>
      </artifactItems></configuration>
    </plugin></plugins></build></profile>
  </profiles>
</project>
