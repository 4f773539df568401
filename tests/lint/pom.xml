<!-- The class path of `javac -Xlint`; never built. Add a jar here when a new Java file imports from it. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>ottla</groupId><artifactId>lint</artifactId><version>1</version><packaging>pom</packaging>
  <build><plugins><plugin>
    <artifactId>maven-dependency-plugin</artifactId><configuration><artifactItems>
      <artifactItem><groupId>org.apache.kafka</groupId><artifactId>kafka-clients</artifactId><version>4.4.0</version></artifactItem>
      <artifactItem><groupId>org.apache.kafka</groupId><artifactId>kafka-streams</artifactId><version>4.4.0</version></artifactItem>
      <artifactItem><groupId>org.junit.jupiter</groupId><artifactId>junit-jupiter-api</artifactId><version>5.14.5</version></artifactItem>
      <artifactItem><groupId>org.junit.platform</groupId><artifactId>junit-platform-commons</artifactId><version>1.14.5</version></artifactItem>
      <artifactItem><groupId>org.opentest4j</groupId><artifactId>opentest4j</artifactId><version>1.3.0</version></artifactItem>
      <artifactItem><groupId>org.apiguardian</groupId><artifactId>apiguardian-api</artifactId><version>1.1.2</version></artifactItem>
      <artifactItem><groupId>org.jspecify</groupId><artifactId>jspecify</artifactId><version>1.0.0</version></artifactItem>
      <artifactItem><groupId>org.springframework</groupId><artifactId>spring-beans</artifactId><version>7.1.0</version></artifactItem>
      <artifactItem><groupId>org.springframework</groupId><artifactId>spring-context</artifactId><version>7.1.0</version></artifactItem>
      <artifactItem><groupId>org.springframework</groupId><artifactId>spring-core</artifactId><version>7.1.0</version></artifactItem>
      <artifactItem><groupId>org.springframework</groupId><artifactId>spring-messaging</artifactId><version>7.1.0</version></artifactItem>
      <artifactItem><groupId>org.springframework</groupId><artifactId>spring-test</artifactId><version>7.1.0</version></artifactItem>
      <artifactItem><groupId>org.springframework.kafka</groupId><artifactId>spring-kafka</artifactId><version>4.2.0</version></artifactItem>
      <artifactItem><groupId>org.springframework.kafka</groupId><artifactId>spring-kafka-test</artifactId><version>4.2.0</version></artifactItem>
      <artifactItem><groupId>org.springframework.boot</groupId><artifactId>spring-boot-autoconfigure</artifactId><version>4.2.0</version></artifactItem>
      <artifactItem><groupId>org.springframework.boot</groupId><artifactId>spring-boot-kafka</artifactId><version>4.2.0</version></artifactItem>
      <artifactItem><groupId>org.springframework.boot</groupId><artifactId>spring-boot-test</artifactId><version>4.2.0</version></artifactItem>
    </artifactItems></configuration>
  </plugin></plugins></build>
</project>
