<?xml version="1.0" encoding="UTF-8"?>
<!-- What a project with Spring, Kafka's own client and JUnit has. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>org.springframework.boot</groupId>
    <artifactId>spring-boot-starter-parent</artifactId>
    <version>4.2.1</version>
    <relativePath/>
  </parent>
  <groupId>project</groupId>
  <artifactId>project</artifactId>
  <version>1</version>
  <repositories>
    <repository><id>ottla</id><url>${ottla.repository}</url></repository>
  </repositories>
  <dependencies>
    <dependency><groupId>ottla</groupId><artifactId>ottla</artifactId><version>${ottla.version}</version><scope>test</scope></dependency>
    <dependency><groupId>org.springframework.boot</groupId><artifactId>spring-boot-starter-kafka</artifactId></dependency>
    <dependency><groupId>org.springframework.boot</groupId><artifactId>spring-boot-starter-test</artifactId><scope>test</scope></dependency>
    <dependency>
      <groupId>org.springframework.kafka</groupId><artifactId>spring-kafka-test</artifactId><scope>test</scope>
      <!-- Kafka's own broker is not needed. -->
      <exclusions><exclusion><groupId>org.apache.kafka</groupId><artifactId>*</artifactId></exclusion></exclusions>
    </dependency>
    <dependency><groupId>com.fasterxml.jackson.core</groupId><artifactId>jackson-databind</artifactId><scope>test</scope></dependency>
  </dependencies>
  <build>
    <testSourceDirectory>tests</testSourceDirectory>
    <testResources><testResource><directory>resources</directory></testResource></testResources>
  </build>
</project>
